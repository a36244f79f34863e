//! TLS and passwords on the Redis port.
