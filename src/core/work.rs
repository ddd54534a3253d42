//! Counts the entries of large collections that the core touches. Simulations charge no time for work, so tests bound
//! this count instead. Outside of tests nothing is counted.

#[cfg(test)]
thread_local!(static TOUCHED: std::cell::Cell<u64> = const { std::cell::Cell::new(0) });

#[inline(always)]
pub(crate) fn count(_entries: usize) {
    #[cfg(test)]
    TOUCHED.set(TOUCHED.get() + _entries as u64);
}

/// The count since the last call in this thread.
#[cfg(test)]
pub(crate) fn take() -> u64 {
    TOUCHED.take()
}
