//! Shell completions and man pages, generated from the clap definitions.

use clap_complete::Shell;
use clap_mangen::Man;

use super::Failure;
use crate::InvalidConfig;

/// The subcommands that print completions and man pages.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Manual {
    /// Print shell completions, to be loaded at shell startup: `source <(… completions bash)`
    Completions {
        /// Shell to generate completions for
        shell: Shell,
    },
    /// Print the man page of this program or of a subcommand: `… man run | man -l -`
    Man {
        /// Subcommand to document
        command: Option<String>,
    },
}

impl Manual {
    /// Renders the completions or the man page of the program with this `definition`.
    ///
    /// # Errors
    /// Returns [`Failure::Invalid`] if the subcommand does not exist.
    pub fn text(&self, mut definition: clap::Command) -> Result<Vec<u8>, Failure> {
        let mut text = Vec::new();
        match self {
            Self::Completions { shell } => {
                let name = definition.get_name().to_owned();
                clap_complete::generate(*shell, &mut definition, name, &mut text);
            }
            Self::Man { command } => {
                let page = page(definition, command.as_deref())?;
                Man::new(page).render(&mut text).map_err(Failure::system("write the page"))?;
            }
        }
        Ok(text)
    }
}

/// Returns the definition of `command`, or of the whole program if `command` is `None`.
fn page(
    mut definition: clap::Command,
    command: Option<&str>,
) -> Result<clap::Command, InvalidConfig> {
    definition.build();
    let Some(command) = command else { return Ok(definition) };
    let named = |it: &&clap::Command| it.get_name() == command;
    definition.get_subcommands().find(named).cloned().ok_or_else(|| {
        let all = definition.get_subcommands().filter(|it| !it.is_hide_set());
        let all: Vec<_> = all.map(clap::Command::get_name).collect();
        InvalidConfig::new("command", command, format!("one of {}", all.join(", ")))
    })
}
