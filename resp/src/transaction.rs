//! Transactions: `MULTI`, `EXEC` and `WATCH`.

use crate::Command;

/// The commands between `MULTI` and `EXEC`, which must be executed atomically or not at all.
///
/// A store that [supports transactions](crate::Store::TRANSACTS) receives a [`Command::Own`] named
/// [`EXEC`](Self::EXEC), and [decodes](Self::read) the transaction from the arguments. The store replies with an array
/// of one reply per command, or with [`Nil`](crate::Reply::Nil) if a watched key has changed.
///
/// An earlier `WATCH` arrives as a [`Command::Own`] named [`WATCH`](Self::WATCH), with the keys as arguments. The store
/// replies with an integer that identifies the current version of its data. That version is passed back in
/// [`watched`](Self::watched).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Transaction {
    /// The watched keys, each with the version that the store returned for its `WATCH`.
    pub watched: Vec<(Vec<u8>, i64)>,
    /// The words of each command. The name and the number of arguments are already validated. See [`Command::parse`].
    pub commands: Vec<Vec<Vec<u8>>>,
}

impl Transaction {
    /// The name of the command that contains a transaction.
    pub const EXEC: &'static str = "EXEC";
    /// The name of the command that watches keys.
    pub const WATCH: &'static str = "WATCH";

    /// Decodes a transaction from the `args` of an [`EXEC`](Self::EXEC) command. Returns `None` if they are malformed.
    pub fn read(args: Vec<Vec<u8>>) -> Option<Self> {
        let mut args = args.into_iter();
        let number = |args: &mut std::vec::IntoIter<Vec<u8>>| {
            Some(i64::from_le_bytes(args.next()?.try_into().ok()?))
        };
        let mut watched = Vec::new();
        for _ in 0..number(&mut args)? {
            let moment = number(&mut args)?;
            watched.push((args.next()?, moment));
        }
        let mut commands = Vec::new();
        while args.len() > 0 {
            let count = usize::try_from(number(&mut args)?).ok()?;
            let words: Vec<_> = args.by_ref().take(count).collect();
            commands.push(Some(words).filter(|words| words.len() == count && count > 0)?);
        }
        Some(Self { watched, commands })
    }

    /// Encodes the transaction as an `EXEC` command.
    pub(crate) fn into_command(self) -> Command {
        let number = |number: usize| (number as i64).to_le_bytes().to_vec();
        let mut args = vec![number(self.watched.len())];
        for (key, moment) in self.watched {
            args.extend([moment.to_le_bytes().to_vec(), key]);
        }
        for words in self.commands {
            args.push(number(words.len()));
            args.extend(words);
        }
        Command::Own { name: Self::EXEC, args }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_round_trips_through_a_command() {
        let words = |line: &str| line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
        let watched = vec![(b"sky".to_vec(), 7), (b"sea".to_vec(), i64::MAX)];
        let whole = Transaction { watched, commands: vec![words("GET sky"), words("SET sea 1")] };
        for transaction in [Transaction::default(), whole] {
            let Command::Own { name: "EXEC", args } = transaction.clone().into_command() else {
                panic!("expected an EXEC command");
            };
            let cut = args[..args.len() - 1].to_vec();
            assert_eq!(Transaction::read(args), Some(transaction));
            assert_eq!(Transaction::read(cut), None);
        }
    }
}
