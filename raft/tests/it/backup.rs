//! Online backups and restores.
