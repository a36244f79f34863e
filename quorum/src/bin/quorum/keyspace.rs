//! The option that names a keyspace.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use quorum::Keyspace;

/// Takes the names of these.
pub(crate) fn one_of(keyspaces: &[Keyspace]) -> impl TypedValueParser<Value = Keyspace> {
    let names = keyspaces.iter().map(|keyspace| keyspace.name());
    PossibleValuesParser::new(names).try_map(|name| name.parse::<Keyspace>())
}

#[derive(clap::Args)]
pub(crate) struct KeyspaceArg {
    /// Which keyspace: keys of the same name in two of them are unrelated
    #[arg(long, value_parser = one_of(Keyspace::ALL))]
    keyspace: Option<Keyspace>,
    /// The same as `--keyspace cell`
    #[arg(long, alias = "cells", hide = true, conflicts_with = "keyspace")]
    cell: bool,
}

impl KeyspaceArg {
    /// The one that was named.
    pub(crate) fn named(&self) -> Option<Keyspace> {
        self.keyspace.or(self.cell.then_some(Keyspace::Cell))
    }

    /// The same, or that of registers.
    pub(crate) fn or_register(&self) -> Keyspace {
        self.named().unwrap_or_default()
    }
}
