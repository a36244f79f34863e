//! The consistency levels of a Redis connection.

use quorum::{Config, Key, Keyspace, Level, Request, Value};
use resp::Reply;

/// The read and write levels of one connection. `None` selects the store's default.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Consistency {
    read: Option<Level>,
    write: Option<Level>,
}

impl Consistency {
    /// The name of the Redis command that shows or sets the levels.
    pub(crate) const COMMAND: &'static str = "CONSISTENCY";

    /// Parses the arguments of `CONSISTENCY`: one level for reads and writes, a read level and a write level, or
    /// `DEFAULT` for the store's defaults. Returns an error reply if the levels are invalid for `config`.
    pub(crate) fn wished(args: &[Vec<u8>], config: &Config) -> Result<Self, Reply> {
        let all = config.replication();
        let level = |word: &Vec<u8>| {
            let level = std::str::from_utf8(word).ok().and_then(|word| word.parse().ok());
            let is_there = |level: &Level| match level {
                Level::Replicas(count) => (1..=all).contains(count),
                _ => true,
            };
            level.filter(is_there).ok_or_else(|| unwished(config))
        };
        match args {
            [word] if word.eq_ignore_ascii_case(b"DEFAULT") => Ok(Self::default()),
            // A single number is ambiguous: it could mean R or W.
            [word] => match level(word)? {
                Level::Replicas(_) => Err(unwished(config)),
                level => Ok(Self { read: Some(level), write: Some(level) }),
            },
            [read, write] => match (level(read)?, level(write)?) {
                // The two levels must both be numbers or both be names.
                (Level::Replicas(_), write) if !matches!(write, Level::Replicas(_)) => {
                    Err(unwished(config))
                }
                (read, Level::Replicas(_)) if !matches!(read, Level::Replicas(_)) => {
                    Err(unwished(config))
                }
                (read, write) => Ok(Self { read: Some(read), write: Some(write) }),
            },
            _ => Err(unwished(config)),
        }
    }

    /// Describes the effective N, R and W, and the resulting guarantees for reads and writes in `keyspace`.
    pub(crate) fn told(self, config: &Config, keyspace: Keyspace) -> String {
        let all = config.replication();
        let read = self.read.unwrap_or(config.read_level());
        let write = self.write.unwrap_or(config.write_level());
        let reads = config.read_guarantee_at(read).min(config.best_guarantee(keyspace));
        let writes = config.write_guarantee_at(write).min(config.best_guarantee(keyspace));
        let [read, write] = [read, write].map(|level| match level {
            Level::One => "1".to_owned(),
            Level::Quorum => (all / 2 + 1).to_string(),
            Level::All => all.to_string(),
            level => level.to_string(),
        });
        format!("N={all} R={read} {reads:?} W={write} {writes:?}").to_lowercase()
    }

    pub(crate) fn get(self, key: Key) -> Request {
        at(Request::get(key), self.read)
    }

    pub(crate) fn put(self, key: Key, value: Value) -> Request {
        at(Request::put(key, value), self.write)
    }

    pub(crate) fn delete(self, key: Key) -> Request {
        at(Request::delete(key), self.write)
    }
}

/// Sets the level of `request`. With `None`, the request keeps the store's default level.
pub(crate) fn at(request: Request, level: Option<Level>) -> Request {
    match level {
        Some(level) => request.at(level),
        None => request,
    }
}

fn unwished(config: &Config) -> Reply {
    let levels = match config.datacentres() {
        [] => "ONE, QUORUM, ALL, DEFAULT",
        _ => "ONE, LOCAL_ONE, LOCAL_QUORUM, QUORUM, EACH_QUORUM, ALL, DEFAULT",
    };
    let expected = format!("{levels}, or R and W from 1 to {}", config.replication());
    Reply::err(format_args!("no such consistency, expected {expected}"))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn two_levels_are_both_names_or_both_numbers() {
        let config = Config::default();
        let parse =
            |read: &str, write: &str| Consistency::wished(&[read.into(), write.into()], &config);
        let told = parse("one", "quorum").expect("valid").told(&config, Keyspace::Register);
        assert_eq!(told, "n=3 r=1 convergent w=2 linearizable");
        assert!(parse("one", "2").is_err() && parse("2", "one").is_err());
    }
}
