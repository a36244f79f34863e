//! The password and the TLS settings of a server.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use subtle::ConstantTimeEq;

use crate::Reply;

/// The access control of a [`Server`](crate::Server). The default requires neither a password nor TLS.
#[derive(Clone)]
pub struct Security {
    pub(crate) password: Option<Arc<[u8]>>,
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<Arc<dyn Fn() -> Arc<rustls::ServerConfig> + Send + Sync>>,
    pub(crate) login_timeout: Duration,
}

impl Default for Security {
    fn default() -> Self {
        Self {
            password: None,
            #[cfg(feature = "tls")]
            tls: None,
            login_timeout: Duration::from_secs(10),
        }
    }
}

impl Security {
    /// Requires clients to authenticate as the user `default`, like Redis's `requirepass`.
    ///
    /// Until a client has authenticated, its requests are limited to 10 words and 16 KiB, including the password.
    #[must_use]
    pub fn with_password(mut self, password: impl AsRef<[u8]>) -> Self {
        self.password = Some(password.as_ref().into());
        self
    }

    /// Requires TLS. The server calls `config` for each new connection, so certificates can change without a restart.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn with_tls(
        mut self,
        config: impl Fn() -> Arc<rustls::ServerConfig> + Send + Sync + 'static,
    ) -> Self {
        self.tls = Some(Arc::new(config));
        self
    }

    /// Sets the time in which a new client must complete the TLS handshake and authenticate. The server closes the
    /// connection otherwise. The default is 10 s, and the maximum is one day.
    #[must_use]
    pub fn with_login_timeout(mut self, timeout: Duration) -> Self {
        self.login_timeout = timeout.min(Duration::from_secs(24 * 60 * 60));
        self
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security")
            .field("has_password", &self.password.is_some())
            .field("login_timeout", &self.login_timeout)
            .finish_non_exhaustive()
    }
}

/// The authentication state of a connection.
#[derive(Default)]
pub(crate) struct Login {
    password: Option<Arc<[u8]>>,
    is_required: bool,
}

impl Login {
    pub(crate) fn new(password: Option<Arc<[u8]>>) -> Self {
        Self { is_required: password.is_some(), password }
    }

    /// Returns `true` if the client must authenticate before it can send commands.
    pub(crate) fn is_required(&self) -> bool {
        self.is_required
    }

    /// Returns the state of a new connection to the same server.
    pub(crate) fn logged_out(&self) -> Self {
        Self::new(self.password.clone())
    }

    /// Handles `AUTH [user] password`. As in Redis, a failed attempt does not undo an earlier successful attempt.
    pub(crate) fn authenticate(&mut self, args: &[&[u8]]) -> Result<Reply, Reply> {
        match (args, &self.password) {
            ([b"default", _], None) => Ok(Reply::Ok),
            ([given] | [b"default", given], Some(password)) if password.ct_eq(given).into() => {
                self.is_required = false;
                Ok(Reply::Ok)
            }
            ([_], None) => Err(Reply::err(
                "AUTH <password> called without any password configured for the default user. \
                 Are you sure your configuration is correct?",
            )),
            ([_, _, _, ..], _) => Err(Reply::syntax_error()),
            _ => {
                let what = "WRONGPASS invalid username-password pair or user is disabled.";
                Err(Reply::Error(what.to_owned()))
            }
        }
    }
}

/// Returns Redis's error for a client that sends the command `upper` before it has authenticated.
pub(crate) fn unauthenticated(upper: &[u8]) -> Reply {
    let text = match upper {
        b"HELLO" => {
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> \
             <pass> option can be used to authenticate the client and select the RESP protocol version at the same time"
        }
        b"EXEC" => "EXECABORT Transaction discarded because of: NOAUTH Authentication required.",
        _ => "NOAUTH Authentication required.",
    };
    Reply::Error(text.to_owned())
}
