//! The text form of a node list, shared by the `--nodes` option and the clients' `connect_to` constructors.

use super::address::Address;
use crate::{InvalidConfig, NodeId};

/// Parses a list of nodes and their addresses, such as `1=db-1:7001,2=10.0.0.2:7001`.
///
/// Entries may be separated by commas, semicolons or white space, and an id may be written as `1` or `n1`. Host names
/// are not resolved.
///
/// # Errors
/// Returns [`InvalidConfig`] for the field `nodes`, with the first invalid entry as its value.
pub fn parse_nodes(text: &str) -> Result<Vec<(NodeId, Address)>, InvalidConfig> {
    parse_list(text, parse_entry)
}

/// Parses a list of nodes in which the ids are optional.
pub(super) fn parse_contacts(text: &str) -> Result<Vec<Contact>, InvalidConfig> {
    parse_list(text, str::parse)
}

fn parse_list<T>(
    text: &str,
    parse_entry: fn(&str) -> Result<T, String>,
) -> Result<Vec<T>, InvalidConfig> {
    let expected = "ID=HOST:PORT, such as 1=10.0.0.1:7001";
    let invalid = |entry: &str| InvalidConfig::new("nodes", format_args!("{entry:?}"), expected);
    let parse = |entry: &str| parse_entry(entry).map_err(|_| invalid(entry));
    list(clean(text)).split(',').map(parse).collect()
}

/// An entry of a client's node list: `ID=HOST:PORT`, or only `HOST:PORT`.
#[derive(Clone, Debug)]
pub(crate) struct Contact {
    pub(crate) id: Option<NodeId>,
    pub(crate) address: Address,
}

impl Contact {
    pub(crate) fn node(&self) -> Option<(NodeId, Address)> {
        Some((self.id?, self.address.clone()))
    }
}

impl std::str::FromStr for Contact {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse() {
            Ok(address) => Ok(Self { id: None, address }),
            Err(_) => parse_entry(text).map(|(id, address)| Self { id: Some(id), address }),
        }
    }
}

/// Parses a single `ID=HOST:PORT` entry.
pub(crate) fn parse_entry(text: &str) -> Result<(NodeId, Address), String> {
    let (id, address) =
        text.split_once('=').ok_or("expected ID=HOST:PORT, such as 1=10.0.0.1:7001")?;
    Ok((parse_id(id)?, address.parse().map_err(|error: InvalidConfig| error.to_string())?))
}

/// Parses a node id, written as `1` or `n1`.
pub(crate) fn parse_id(text: &str) -> Result<NodeId, String> {
    clean(text).parse().map_err(|error: InvalidConfig| format!("expected {}", error.expected))
}

/// Strips the white space, byte order mark and quotes that editors and environment files leave around a value.
pub(crate) fn clean(text: &str) -> &str {
    let text = text.trim_start_matches('\u{feff}').trim();
    let unquote = |quote| text.strip_circumfix(quote, quote);
    ['"', '\''].into_iter().find_map(unquote).map_or(text, str::trim)
}

/// Separates the items of a list by single commas.
pub(crate) fn list(text: &str) -> String {
    let text = text.split('=').map(str::trim).collect::<Vec<_>>().join("=");
    let items = text.split(|letter: char| letter.is_whitespace() || matches!(letter, ',' | ';'));
    items.filter(|item| !item.is_empty()).collect::<Vec<_>>().join(",")
}
