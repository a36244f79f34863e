//! Distinguishes a restored cluster from the cluster that was backed up.
