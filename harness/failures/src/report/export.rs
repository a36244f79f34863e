//! Exports histories and traces in the formats of other tools, so that they can be checked independently.

mod edn;
mod shiviz;

pub use edn::edn;
pub use shiviz::{SHIVIZ_PARSER, shiviz};
