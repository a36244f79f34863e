//! The `backup`, `verify` and `restore` commands.
