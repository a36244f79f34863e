//! Replaces the SQL functions whose results would differ between nodes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use platform::sync::lock;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Result};
use siphasher::sip::SipHasher24;

use super::errors::refusal;
use super::rules::differs;
use super::statement::bind;
use crate::durable::stamped::Stamp;

/// The time functions, each with its number of arguments and the positions of its time values.
pub(super) const TIME: [(&str, i32, &[usize]); 7] = [
    ("date", -1, &[0]),
    ("time", -1, &[0]),
    ("datetime", -1, &[0]),
    ("julianday", -1, &[0]),
    ("unixepoch", -1, &[0]),
    ("strftime", -1, &[1]),
    ("timediff", 2, &[0, 1]),
];
const CURRENT: [(&str, &str); 3] =
    [("current_date", "date"), ("current_time", "time"), ("current_timestamp", "datetime")];
/// The functions that describe the connection or the build, with their numbers of arguments.
const REFUSED: [(&str, i32); 9] = [
    ("fts5_locale", 2),
    ("fts3_tokenizer", 1),
    ("fts3_tokenizer", 2),
    ("fts5_source_id", 0),
    ("sqlite_compileoption_get", 1),
    ("sqlite_compileoption_used", 1),
    ("sqlite_source_id", 0),
    ("sqlite_version", 0),
    ("total_changes", 0),
];
/// The number of random bytes per command. It is SQLite's limit for the length of one value.
const RANDOM_MAX: u64 = 1_000_000_000;

/// The time and the random numbers of the current command.
#[derive(Default)]
pub(super) struct Inputs {
    stamp: Stamp,
    drawn: u64,
    /// The stamp's time as text, once it is needed.
    now: Option<String>,
    /// The functions that have received `'now'`.
    pub(super) clock_readers: BTreeSet<&'static str>,
    /// A connection that still has SQLite's own time functions.
    builtins: Option<Connection>,
}

impl Inputs {
    pub(super) fn begin(&mut self, stamp: Stamp) {
        *self = Self { stamp, builtins: self.builtins.take(), ..Self::default() };
    }

    /// Nodes of different releases must draw the same numbers.
    fn draw(&mut self) -> u64 {
        self.drawn += 1;
        SipHasher24::new_with_keys(self.stamp.seed, self.stamp.index.get())
            .hash(&self.drawn.to_le_bytes())
    }

    fn blob(&mut self, length: ValueRef<'_>) -> Result<Vec<u8>> {
        let length = match length {
            ValueRef::Integer(length) => length,
            other => self.evaluate("ifnull(CAST(? AS INTEGER), 0)", &[other])?,
        };
        let length = length.max(1).cast_unsigned();
        if 8 * self.drawn + length > RANDOM_MAX {
            return Err(refusal(format!(
                "a command cannot use more than {RANDOM_MAX} random bytes"
            )));
        }
        let mut blob = vec![0; length as usize];
        blob.chunks_mut(8)
            .for_each(|it| it.copy_from_slice(&self.draw().to_le_bytes()[..it.len()]));
        Ok(blob)
    }

    fn evaluate<T: rusqlite::types::FromSql>(
        &mut self,
        expression: &str,
        arguments: &[ValueRef<'_>],
    ) -> Result<T> {
        let builtins = self.builtins.take().map_or_else(Connection::open_in_memory, Ok)?;
        let mut select =
            self.builtins.insert(builtins).prepare_cached(&format!("SELECT {expression}"))?;
        bind(&mut select, arguments.iter().copied())?;
        match select.raw_query().next()?.expect("the statement has one row") {
            row if matches!(row.get_ref(0)?, text @ ValueRef::Text(_) if text.as_str().is_err()) => {
                Err(refusal("a command cannot use a time format that is not valid UTF-8"))
            }
            row => row.get(0),
        }
    }

    fn call(&mut self, name: &str, arguments: &[ValueRef<'_>]) -> Result<Value> {
        self.evaluate(&format!("{name}({})", vec!["?"; arguments.len()].join(",")), arguments)
    }

    fn now(&mut self) -> Result<String> {
        let millis = ValueRef::Integer(self.stamp.millis.cast_signed());
        let now = match self.now.take() {
            Some(now) => now,
            None => self.evaluate("datetime(? / 1000.0, 'unixepoch', 'subsec')", &[millis])?,
        };
        Ok(self.now.insert(now).clone())
    }

    /// Calls a time function, with the stamp's time in the place of `'now'`.
    fn time(
        &mut self,
        name: &'static str,
        places: &[usize],
        context: &Context<'_>,
    ) -> Result<Value> {
        let now = self.now()?;
        let mut arguments = Vec::from_iter((0..context.len()).map(|it| context.get_raw(it)));
        if arguments.len() == places[0] {
            arguments.push("now".into());
        }
        if arguments
            .iter()
            .skip(places[0] + places.len())
            .any(|&it| is_word(it, &["localtime", "utc"]))
        {
            return Err(refusal(differs("the local time zone") + "; remove 'localtime' or 'utc'"));
        }
        for &place in places {
            let Some(&value) = arguments.get(place) else { break };
            let has_fraction = is_word(value, &["subsec", "subsecond"]);
            if has_fraction || is_word(value, &["now"]) {
                self.clock_readers.insert(name);
                arguments[place] = now.as_str().into();
                arguments.extend((has_fraction && places.len() == 1).then_some(value));
            }
        }
        self.call(name, &arguments)
    }
}

/// Compares like SQLite, which reads a blob as text and stops at a zero byte.
fn is_word(value: ValueRef<'_>, words: &[&str]) -> bool {
    let text =
        value.as_bytes().ok().and_then(|it| it.split(|&byte| byte == 0).next()).unwrap_or_default();
    words.iter().any(|word| text.eq_ignore_ascii_case(word.as_bytes()))
}

pub(super) fn replace(db: &Connection) -> Result<Arc<Mutex<Inputs>>> {
    type Function = Box<dyn Fn(&mut Inputs, &Context<'_>) -> Result<Value> + Send>;
    let inputs = Arc::<Mutex<Inputs>>::default();
    let add = |name: &str, count, flags, function: Function| {
        let (inputs, flags) = (
            Arc::clone(&inputs),
            flags | FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS,
        );
        db.create_scalar_function(name, count, flags, move |context| {
            function(&mut lock(&inputs), context)
        })
    };
    let volatile = FunctionFlags::empty;
    // Like SQLite, never return the one number for which `abs` fails.
    add(
        "random",
        0,
        volatile(),
        Box::new(|it, _| Ok(Value::Integer(it.draw().cast_signed().max(-i64::MAX)))),
    )?;
    add(
        "randomblob",
        1,
        volatile(),
        Box::new(|it, context| Ok(Value::Blob(it.blob(context.get_raw(0))?))),
    )?;
    for (name, count, places) in TIME {
        add(
            name,
            count,
            FunctionFlags::SQLITE_DETERMINISTIC,
            Box::new(move |it, context| it.time(name, places, context)),
        )?;
    }
    for (name, function) in CURRENT {
        add(
            name,
            0,
            volatile(),
            Box::new(move |it, _| {
                it.now().and_then(|now| it.call(function, &[now.as_str().into()]))
            }),
        )?;
    }
    for (name, count) in REFUSED {
        add(
            name,
            count,
            volatile(),
            Box::new(move |_, _| Err(refusal(differs(&format!("{name}()"))))),
        )?;
    }
    Ok(inputs)
}
