//! The `--keyspace` option.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use quorum::Keyspace;

/// Returns a parser that accepts the names of `keyspaces`.
pub(crate) fn one_of(keyspaces: &[Keyspace]) -> impl TypedValueParser<Value = Keyspace> {
    let names = keyspaces.iter().map(|keyspace| keyspace.name());
    PossibleValuesParser::new(names).try_map(|name| name.parse::<Keyspace>())
}

#[derive(clap::Args)]
pub(crate) struct KeyspaceArg {
    /// The keyspace to use. Keys with the same name in different keyspaces are unrelated
    #[arg(long, value_parser = one_of(Keyspace::ALL))]
    keyspace: Option<Keyspace>,
    /// The same as `--keyspace cell`
    #[arg(long, alias = "cells", hide = true, conflicts_with = "keyspace")]
    cell: bool,
}

impl KeyspaceArg {
    /// Returns the keyspace given on the command line, if any.
    pub(crate) fn named(&self) -> Option<Keyspace> {
        self.keyspace.or(self.cell.then_some(Keyspace::Cell))
    }

    /// Returns the keyspace given on the command line, or `register` by default.
    pub(crate) fn or_register(&self) -> Keyspace {
        self.named().unwrap_or_default()
    }
}
