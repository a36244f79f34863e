//! The map as a running script sees it: the keys that its batch has read, with the writes so far applied.

use std::collections::HashSet;

use bytes::Bytes;
use raft::{LogIndex, StateMachine};
use resp::{Command, Reply, integer};

use super::effects::Effects;
use super::protocol::{Channel, Loaded, Order, Report, Settings};
use super::{DATA_MAX, too_much_data};
use crate::program::frontend::ENTRY_MAX;
use crate::program::frontend::step::Step;
use crate::program::map::pair::Pair;
use crate::program::map::{Batch, Lifetime, Map, Millis, Outcome, When, Write};

/// The commands that scripts may not call. Commands without a key are rejected separately.
const NOT_ALLOWED: &[&str] = &[
    "AUTH", "CLIENT", "COMMAND", "CONFIG", "DISCARD", "EVAL", "EVALSHA", "EXEC", "HELLO", "INFO",
    "KEYS", "MULTI", "QUIT", "RESET", "ROLE", "SCAN", "SCRIPT", "UNWATCH", "WATCH",
];

pub(super) struct View {
    /// The connection to the node, which reads the keys.
    pub(super) channel: Channel,
    /// Empty between batches. The map is reused because creating it takes longer than running a short script.
    map: Map,
    /// The keys that were read, whether they exist or not.
    known: HashSet<Bytes>,
    pub(super) effects: Effects,
    /// The size of the running script's writes in the log, in bytes.
    written: usize,
    /// The number of zero bytes that `SETRANGE` has added as padding.
    grown: usize,
    settings: Settings,
    is_read_only: bool,
}

impl View {
    pub(super) fn new(channel: Channel) -> Self {
        let (map, known, effects) = Default::default();
        let (written, grown, settings, is_read_only) = Default::default();
        Self { channel, map, known, effects, written, grown, settings, is_read_only }
    }

    pub(super) fn begin_batch(&mut self, settings: Settings, loaded: Vec<Loaded>) {
        if settings.now < self.settings.now {
            self.map = Map::default();
        }
        self.settings = settings;
        self.insert(loaded);
    }

    /// Removes all keys from the view.
    pub(super) fn end_batch(&mut self) {
        let keys = std::mem::take(&mut self.known).into_iter().collect();
        self.apply(Write::Remove(keys));
    }

    pub(super) fn begin_script(&mut self, is_read_only: bool) {
        (self.written, self.grown, self.is_read_only) = (0, 0, is_read_only);
    }

    /// Returns the size of the script's writes in bytes, including padding. They stay applied to the view, even if the
    /// script has failed.
    pub(super) fn end_script(&mut self, has_succeeded: bool) -> usize {
        if has_succeeded {
            self.effects.keep(&self.map);
        }
        self.written + self.grown
    }

    /// Executes a command on behalf of the script.
    pub(super) fn call(&mut self, words: &[Vec<u8>]) -> Result<Reply, Reply> {
        let not_allowed = || Reply::err("This Redis command is not allowed from script");
        let wrong = || Reply::err("Wrong number of args calling Redis command from script");
        let Some((name, args)) = words.split_first() else {
            return Err(Reply::err("Please specify at least one argument for this redis lib call"));
        };
        let Settings { now, value_max, is_upgraded } = self.settings;
        let text = |number: Millis| Reply::Bytes(number.to_string().into_bytes());
        match (&*String::from_utf8_lossy(name).to_ascii_uppercase(), args) {
            ("PING", []) => return Ok(Reply::Word("PONG")),
            ("PING" | "ECHO", [text]) => return Ok(Reply::Bytes(text.clone())),
            ("TIME", []) => {
                return Ok(Reply::Array(vec![text(now / 1000), text(now % 1000 * 1000)]));
            }
            ("SELECT", [index]) if integer(index) == Some(0) => return Ok(Reply::Ok),
            ("SELECT", [_]) => return Err(Reply::err("DB index is out of range")),
            ("PING" | "ECHO" | "TIME" | "SELECT", _) => return Err(wrong()),
            (name, _) if NOT_ALLOWED.contains(&name) => return Err(not_allowed()),
            _ => {}
        }
        let command =
            Command::parse(words, resp::OPTIONAL_COMMANDS).map_err(|refused| match &refused {
                Reply::Error(why) if why.starts_with("ERR unknown command") => {
                    Reply::err("Unknown Redis command called from script")
                }
                Reply::Error(why) if why.starts_with("ERR wrong number of arguments") => wrong(),
                _ => refused,
            })?;
        if self.is_read_only && !command.reads() {
            return Err(Reply::err("Write commands are not allowed from read-only scripts."));
        }
        let (mut write, shape) = Step::of(command, value_max)?.into_write();
        let keys = write.keys();
        if keys.is_empty() {
            return Err(not_allowed());
        }
        self.load(keys)?;
        if matches!(write, Write::Look(_)) {
            return Ok(shape.told(self.apply(write)));
        }
        self.count(&write)?;
        if !is_upgraded {
            write.downgrade();
        }
        let outcome = self.apply(write.clone());
        self.effects.push(write, &outcome, now);
        Ok(shape.told(outcome))
    }

    /// Counts `write` towards the script's size limits. Fails if it would exceed a limit.
    fn count(&mut self, write: &Write) -> Result<(), Reply> {
        let written = self.written + write.size();
        if written > ENTRY_MAX {
            return Err(Reply::err(format_args!(
                "script writes too much, expected at most {ENTRY_MAX} bytes"
            )));
        }
        if let Write::Splice { key, from: Some(from), max, .. } = write
            && from <= max
        {
            let gap = (*from as usize).saturating_sub(self.map.length(key));
            if self.grown + gap > DATA_MAX {
                return Err(too_much_data());
            }
            self.grown += gap;
        }
        self.written = written;
        Ok(())
    }

    /// Fetches from the node any of `keys` that have not been read yet.
    fn load(&mut self, mut keys: Vec<Bytes>) -> Result<(), Reply> {
        keys.retain(|key| !self.known.contains(key));
        if !keys.is_empty() {
            let order =
                self.channel.send(&Report::Load(keys)).and_then(|()| self.channel.receive());
            let Ok(Order::Resume(loaded)) = order else {
                return Err(Reply::err("the node has stopped"));
            };
            self.insert(loaded);
        }
        Ok(())
    }

    fn insert(&mut self, loaded: Vec<Loaded>) {
        for Loaded { key, value, until } in loaded {
            if let Some(value) = value {
                let lifetime = until.map_or(Lifetime::Forever, Lifetime::Until);
                let (pair, when) = (Pair::new(&key, &value), When::Always);
                self.apply(Write::Store { pair, when, lifetime, returns_old: false });
            }
            self.known.insert(key);
        }
    }

    fn apply(&mut self, write: Write) -> Outcome {
        self.map
            .apply(LogIndex::new(1), &Batch { now: self.settings.now, writes: vec![write] })
            .remove(0)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    /// Returns a view without a node, in which only the missing key `k` has been read.
    fn view(is_upgraded: bool) -> View {
        let mut view = View::new(Channel::new(UnixStream::pair().expect("sockets").0));
        begin(&mut view, 5_678, is_upgraded);
        view
    }

    fn begin(view: &mut View, now: Millis, is_upgraded: bool) {
        let loaded = vec![Loaded { key: "k".into(), value: None, until: None }];
        view.begin_batch(Settings { now, value_max: 8 << 20, is_upgraded }, loaded);
    }

    fn call(view: &mut View, line: &str) -> Result<Reply, Reply> {
        view.call(&line.split(' ').map(Vec::from).collect::<Vec<_>>())
    }

    #[test]
    fn each_batch_sees_its_own_time_even_after_the_clock_went_back() {
        let mut view = view(true);
        let time = ["5", "678000"].map(|part| Reply::Bytes(part.into()));
        assert_eq!(call(&mut view, "time"), Ok(Reply::Array(time.into())));
        for now in [9_000, 2_000] {
            view.end_batch();
            begin(&mut view, now, true);
            assert_eq!(call(&mut view, "set k v nx px 5"), Ok(Reply::Ok));
            assert_eq!(call(&mut view, "pexpiretime k"), Ok(Reply::Integer(now as i64 + 5)));
        }
    }

    /// The scripts run at the time 5,678, and the map executes their writes at 5,700.
    #[test]
    fn writes_have_the_observed_effect_although_the_map_executes_them_later() {
        for (scripts, expected) in [
            (&["incr k;pexpireat k 5690", "incr k"][..], None),
            (&["set k 1 pxat 5690;append k 2"], None),
            (&["set k 1;getex k pxat 5690;set k 2 keepttl"], None),
            (&["set k 1 pxat 5690;incr k;persist k"], Some(("2", None))),
            (&["set k 1 pxat 5690", "pexpire k 100"], Some(("1", Some(5_800)))),
            (&["set k 1 pxat 5710;pexpire k 20 gt"], Some(("1", Some(5_710)))),
            (&["set k 1 pxat 5710;pexpire k 20 lt"], Some(("1", Some(5_720)))),
            (&["set k 1 px 20;pexpireat k 5710 gt"], Some(("1", Some(5_710)))),
            (&["set k 1 pxat 9000", "persist k;incr k;fail"], Some(("1", Some(9_000)))),
            (&["set k 1 pxat 5678;incr k"], Some(("1", None))),
        ] {
            let mut view = view(true);
            for script in scripts {
                view.begin_script(false);
                let has_succeeded = script.split(';').all(|line| call(&mut view, line).is_ok());
                view.end_script(has_succeeded);
            }
            let (mut map, mut writes) = (Map::default(), view.effects.into_writes());
            writes.push(Write::Look(vec![crate::program::map::Wanted::Value("k".into())]));
            let found = map.apply(LogIndex::new(1), &Batch { now: 5_700, writes }).pop();
            let value = expected.map(|(value, _)| Bytes::from(value));
            assert_eq!(found, Some(Outcome::Found(vec![value])), "{scripts:?}");
            assert_eq!(map.expiry(b"k"), expected.and_then(|(_, until)| until), "{scripts:?}");
        }
    }

    #[test]
    fn timestamp_in_the_last_write_of_a_key_needs_no_further_write() {
        let mut view = view(true);
        assert_eq!(call(&mut view, "set k 1 pxat 9000"), Ok(Reply::Ok));
        view.end_script(true);
        let writes = view.effects.into_writes();
        assert!(matches!(writes[..], [Write::Store { lifetime: Lifetime::Until(9_000), .. }]));
    }

    #[test]
    fn writes_are_downgraded_until_all_members_are_upgraded() {
        for is_upgraded in [false, true] {
            let mut view = view(is_upgraded);
            assert_eq!(call(&mut view, "setrange k 1000 x"), Ok(Reply::Integer(1001)));
            let (bytes, writes) = (view.end_script(true), view.effects.into_writes());
            assert_eq!(matches!(writes[..], [Write::Splice { .. }]), is_upgraded);
            assert_eq!(bytes - writes[0].size(), 1000, "the padding counts");
        }
    }

    #[test]
    fn script_may_write_and_pad_exactly_up_to_the_limits() {
        let mut view = view(true);
        let splice = |from: usize, length| Write::Splice {
            key: "k".into(),
            from: Some(from as u32),
            value: vec![0; length].into(),
            max: DATA_MAX as u32,
        };
        let room = ENTRY_MAX - 2 * splice(0, 0).size();
        for writes in [
            [9, room - 8, room - 9].map(|length| splice(0, length)),
            [9, DATA_MAX - 8, DATA_MAX - 9].map(|from| splice(from, 1)),
        ] {
            view.begin_script(false);
            assert_eq!(writes.map(|write| view.count(&write).is_ok()), [true, false, true]);
        }
    }
}
