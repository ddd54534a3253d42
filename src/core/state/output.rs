//! Joins what the attempts of a task printed and logged into one text. A marked line with the number of the attempt
//! precedes the output of each attempt after the first.

use bytes::Bytes;

/// First byte of a marked line. A task that prints such a line can only confuse its own output.
const MARK: u8 = 0x1e;
/// Bytes kept of the output of earlier attempts, in whole lines if possible. The output of the last attempt is bounded
/// where it is captured.
pub(crate) const EARLIER: usize = 2 << 10;

/// Appends the output of `attempt`. The oldest output is dropped first.
pub(super) fn append(earlier: &[u8], attempt: u32, output: &[u8]) -> Bytes {
    if earlier.is_empty() && output.is_empty() {
        return Bytes::new();
    }
    let mut kept = Vec::new();
    let mut left = EARLIER;
    for (attempt, part) in split(earlier).into_iter().rev() {
        if part.is_empty() {
            continue;
        }
        if left == 0 {
            break;
        }
        kept.push((attempt, last_of(part, left)));
        // Once one output is cut, all older output is dropped.
        left = left.saturating_sub(part.len());
    }
    kept.reverse();
    // An empty output of the last attempt is noted only after other output, so that readers see whose output is the
    // last.
    if !output.is_empty() || !kept.is_empty() {
        kept.push((attempt, output));
    }
    let mut joined = Vec::new();
    for (attempt, part) in kept {
        if attempt != 1 {
            if joined.last().is_some_and(|byte| *byte != b'\n') {
                joined.push(b'\n');
            }
            joined.push(MARK);
            joined.extend_from_slice(format!("{attempt}\n").as_bytes());
        }
        joined.extend_from_slice(part);
    }
    Bytes::from(joined)
}

/// Splits the text into pairs of attempt and output, oldest first.
pub fn split(output: &[u8]) -> Vec<(u32, &[u8])> {
    let mut parts = Vec::new();
    let (mut attempt, mut begin, mut at) = (1, 0, 0);
    for line in output.split_inclusive(|byte| *byte == b'\n') {
        if let Some(named) = named(line) {
            parts.push((attempt, &output[begin..at]));
            (attempt, begin) = (named, at + line.len());
        }
        at += line.len();
    }
    parts.push((attempt, &output[begin..]));
    // Before the first marked line there may be no output.
    if parts[0].1.is_empty() {
        parts.remove(0);
    }
    parts
}

/// Output of the last attempt.
pub fn last(output: &[u8]) -> &[u8] {
    split(output).pop().map_or(&[], |(_, part)| part)
}

/// All of it for people: a line such as `attempt 2:` precedes the output of each attempt, if there are several.
pub fn readable(output: &[u8]) -> String {
    let parts = split(output);
    let is_one = parts.len() < 2;
    let mut text = String::new();
    for (attempt, part) in parts {
        if !is_one {
            let gap = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
            text.push_str(&format!("{gap}attempt {attempt}:\n"));
        }
        text.push_str(&String::from_utf8_lossy(part));
    }
    text
}

/// The attempt in a marked line.
fn named(line: &[u8]) -> Option<u32> {
    let digits = line.strip_prefix(&[MARK])?.strip_suffix(b"\n")?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// The last `limit` bytes of `part`, from the start of a line or at least of a character.
fn last_of(part: &[u8], limit: usize) -> &[u8] {
    let Some(cut) = part.len().checked_sub(limit).filter(|cut| *cut > 0) else { return part };
    let rest = &part[cut..];
    let line = rest.iter().position(|byte| *byte == b'\n').map(|at| at + 1);
    match line.filter(|at| *at < rest.len()) {
        Some(at) => &rest[at..],
        None => {
            let whole = rest.iter().position(|byte| byte & 0xc0 != 0x80).unwrap_or(rest.len());
            &rest[whole..]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(attempts: &[(u32, &str)]) -> Bytes {
        let append = |earlier: Bytes, (attempt, part): &(u32, &str)| {
            super::append(&earlier, *attempt, part.as_bytes())
        };
        attempts.iter().fold(Bytes::new(), append)
    }

    fn check(attempts: &[(u32, &str)], want: &[(u32, &str)]) {
        let output = told(attempts);
        let want: Vec<_> = want.iter().map(|(n, part)| (*n, part.as_bytes())).collect();
        assert_eq!(split(&output), want, "{attempts:?}");
        assert_eq!(last(&output), want.last().map_or(&b""[..], |(_, part)| part), "{attempts:?}");
    }

    #[test]
    fn who_said_what_is_kept() {
        check(&[], &[]);
        check(&[(1, "")], &[]);
        check(&[(1, "one\n")], &[(1, "one\n")]);
        check(&[(1, "one\n"), (2, "two\n")], &[(1, "one\n"), (2, "two\n")]);
        check(&[(1, "one\n"), (2, "")], &[(1, "one\n"), (2, "")]);
        check(&[(1, "one\n"), (2, ""), (4, "four\n")], &[(1, "one\n"), (4, "four\n")]);
        check(&[(1, ""), (2, "two\n")], &[(2, "two\n")]);
        check(&[(3, "no break"), (4, "four")], &[(3, "no break\n"), (4, "four")]);
        assert_eq!(told(&[(1, "one\n")]), "one\n", "a task that is not tried again costs nothing");
    }

    #[test]
    fn people_read_whose_output_it_is() {
        assert_eq!(readable(&told(&[(1, "")])), "");
        assert_eq!(readable(&told(&[(1, "one")])), "one");
        assert_eq!(readable(&told(&[(1, ""), (2, "two")])), "two");
        let all = told(&[(1, "one"), (2, "two\n"), (3, "three")]);
        assert_eq!(readable(&all), "attempt 1:\none\nattempt 2:\ntwo\nattempt 3:\nthree");
    }

    #[test]
    fn the_oldest_is_forgotten_first_and_the_last_is_whole() {
        let line = "0123456789abcdé\n";
        let long = line.repeat(EARLIER / line.len() + 9);
        let output = told(&[(1, "forgotten\n"), (2, &long), (3, &long)]);
        let parts = split(&output);
        assert_eq!(parts.iter().map(|part| part.0).collect::<Vec<_>>(), [2, 3]);
        assert!(parts[0].1.len() <= EARLIER && parts[0].1.starts_with(b"0123"), "whole lines");
        assert_eq!(parts[1].1, long.as_bytes());
        let endless = "é".repeat(EARLIER);
        let output = told(&[(1, &endless), (2, "two\n")]);
        assert!(std::str::from_utf8(split(&output)[0].1).is_ok(), "whole characters");
        let many: Vec<_> = (1..200).map(|n| (n, "a line of it\n")).collect();
        assert!(told(&many).len() < 2 * EARLIER);
    }

    #[test]
    fn a_forged_name_does_no_harm() {
        check(&[(1, "a\n\u{1e}7\nb\n")], &[(1, "a\n"), (7, "b\n")]);
        check(&[(1, "a\n\u{1e}x\nb\n")], &[(1, "a\n\u{1e}x\nb\n")]);
        check(&[(1, "\u{1e}99999999999\n")], &[(1, "\u{1e}99999999999\n")]);
    }
}
