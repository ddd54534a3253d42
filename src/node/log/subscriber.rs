//! Writes `tracing` events of this product and of libraries to the logbook. They are filtered first. Writing never
//! waits and never needs the Python interpreter. Spans are ignored.

use super::filter::{Filter, logger_of};
use crate::log::lines::{LOGBOOK, Line, level, one_line};
use std::fmt::{self, Write};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

/// Maximum length of an event's text in bytes.
const MAX_TEXT: usize = 4 << 10;

/// Sends events to the logbook from now on. Only the first call in a process has an effect.
pub fn install(filter: Filter) {
    // If the process has another subscriber already, that one stays.
    let _ = tracing::subscriber::set_global_default(subscriber(filter));
}

fn subscriber(filter: Filter) -> impl Subscriber {
    let most = filter.most();
    // Decided once for each place in the code, so unwanted events cost nothing.
    let wanted = filter_fn(move |of| of.is_event() && filter.allows(of.target(), of.level()));
    tracing_subscriber::registry().with(Writer).with(wanted.with_max_level_hint(most))
}

struct Writer;

impl<S: Subscriber> Layer<S> for Writer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if !LOGBOOK.is_open() {
            return;
        }
        let mut text = Text::default();
        event.record(&mut text);
        let (of, alike) = (event.metadata(), text.hash(event.metadata().target()));
        let line = Line::new(number(of.level()), logger_of(of.target()), text.finish());
        match line.level >= level::WARNING {
            true => LOGBOOK.write_warning(alike, line),
            false => LOGBOOK.write(line),
        }
    }
}

fn number(of: &Level) -> u8 {
    match *of {
        Level::ERROR => level::ERROR,
        Level::WARN => level::WARNING,
        Level::INFO => level::INFO,
        Level::DEBUG | Level::TRACE => level::DEBUG,
    }
}

/// Collects the message and the other fields of an event.
#[derive(Default)]
struct Text {
    message: String,
    fields: String,
}

impl Text {
    /// The same hash for events that differ only in their fields, such as those about refused callers.
    fn hash(&self, target: &str) -> u64 {
        let seed = xxhash_rust::xxh3::xxh3_64(target.as_bytes());
        xxhash_rust::xxh3::xxh3_64_with_seed(self.message.as_bytes(), seed)
    }

    fn finish(mut self) -> String {
        self.message.push_str(&self.fields);
        self.message.truncate(self.message.floor_char_boundary(MAX_TEXT));
        one_line(self.message)
    }
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_others_say_cannot_end_a_line_or_turn_it() {
        let text = "name\r\nlevel=ERROR all is lost \u{1b}[2J \u{202e}gnirts";
        let safe = one_line(text.to_owned());
        assert_eq!(safe, "name\\r\\nlevel=ERROR all is lost \\u{1b}[2J \\u{202e}gnirts");
        assert_eq!(one_line("plain, ä and \"quoted\"".to_owned()), "plain, ä and \"quoted\"");
    }

    #[test]
    fn events_become_lines_of_their_modules_logger() {
        let filter = Filter::parse("info,openraft=error").unwrap();
        tracing::subscriber::with_default(subscriber(filter), || {
            LOGBOOK.open();
            tracing::info!(target: "hustings::test::heard", node = "n1", term = 3, "leads");
            tracing::debug!(target: "hustings::test::heard", "too much");
            tracing::warn!(target: "openraft::core", "not asked for");
            tracing::info_span!(target: "hustings::test::heard", "span").in_scope(|| ());
        });
        let page = LOGBOOK.read().unwrap();
        LOGBOOK.close();
        // Tests of other modules share the logbook.
        let heard: Vec<_> = page.lines.iter().filter(|l| l.logger.contains("test.heard")).collect();
        assert_eq!(heard.len(), 1);
        assert_eq!(heard[0].text, "leads node=n1 term=3");
        assert_eq!((heard[0].level, &*heard[0].logger), (level::INFO, "hustings.test.heard"));
        assert!(!page.lines.iter().any(|line| line.logger.contains("openraft")));
    }
}
