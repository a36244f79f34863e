//! One connection to a Redis server or a Sentinel, and the classification of its errors.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use redis::aio::{MultiplexedConnection, PubSub};
use redis::{
    AsyncConnectionConfig, FromRedisValue, RedisConnectionInfo, RedisError, ScriptInvocation,
    ToRedisArgs,
};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::backend::dialer::Address;
use crate::backend::error::{Error, ErrorKind};
use crate::backend::pool::Background;
use crate::backend::tls::client::Tls;

/// The errors after which the same server may soon accept the request.
const BUSY: [&str; 5] = ["BUSY", "LOADING", "MISCONF", "NOREPLICAS", "OOM"];
/// The errors after which another server may be the primary.
const DEPOSED: [&str; 5] = ["CLUSTERDOWN", "MASTERDOWN", "MOVED", "READONLY", "UNBLOCKED"];

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(super) struct Connection {
    pub(super) address: Address,
    pub(super) commands: MultiplexedConnection,
    /// The time of the last successful review of the server.
    pub(super) reviewed: Mutex<Option<Instant>>,
    _driver: Background,
}

impl Connection {
    pub(super) async fn open(
        address: Address,
        tls: Option<&Tls>,
        login: &RedisConnectionInfo,
    ) -> Result<Self, Error> {
        let config =
            AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
        let opened =
            MultiplexedConnection::new_with_config(login, stream(&address, tls).await?, config);
        let (commands, driver) = opened.await.map_err(failure)?;
        Ok(Self {
            address,
            commands,
            reviewed: Mutex::default(),
            _driver: Background::spawn(driver),
        })
    }

    pub(super) async fn query<T: FromRedisValue>(
        &self,
        command: impl ToRedisArgs,
    ) -> Result<T, Error> {
        redis::Cmd::new()
            .arg(command)
            .query_async(&mut self.commands.clone())
            .await
            .map_err(failure)
    }

    pub(super) async fn invoke<T: FromRedisValue>(
        &self,
        script: &ScriptInvocation<'_>,
    ) -> Result<T, RedisError> {
        script.invoke_async(&mut self.commands.clone()).await
    }
}

pub(super) async fn subscriber(
    address: &Address,
    tls: Option<&Tls>,
    login: &RedisConnectionInfo,
) -> Result<PubSub, Error> {
    PubSub::new(login, stream(address, tls).await?).await.map_err(failure)
}

/// The client crate's own TLS setup reads the certificates only once, and needs a provider for the whole process.
async fn stream(address: &Address, tls: Option<&Tls>) -> Result<Box<dyn Stream>, Error> {
    let broken = |error: io::Error| failure(error.into());
    let socket = TcpStream::connect((address.host.as_str(), address.port)).await.map_err(broken)?;
    socket.set_nodelay(true).map_err(broken)?;
    let Some(tls) = tls else { return Ok(Box::new(socket)) };
    let name = ServerName::try_from(address.host.clone()).map_err(Error::invalid)?;
    let stream = TlsConnector::from(Arc::new(tls.config()?)).connect(name, socket).await;
    let remedy =
        "name the server's authority with sslrootcert, or skip the check with ssl_cert_reqs=none";
    Ok(Box::new(stream.map_err(|error| broken(error).if_denied(remedy))?))
}

pub(super) fn failure(error: RedisError) -> Error {
    // An error in a pipeline has no code of its own.
    let replies = error.clone().into_server_errors();
    let code = replies
        .iter()
        .flat_map(|it| it.iter())
        .map(|(_, reply)| reply.code())
        .next()
        .or(error.code());
    let text = error.to_string();
    // Redis 6 wraps the error of a script's command in another reply.
    let has_code = |codes: &[&str]| {
        codes.iter().any(|&it| code == Some(it) || text.contains(&format!(" -{it} ")))
    };
    // The causes of a failed handshake, and the permissions of a script, appear only as text.
    let mentions = |words: &[&str]| words.iter().any(|it| text.to_lowercase().contains(it));
    if has_code(&["ASK", "TRYAGAIN"]) {
        return Error::try_again(
            "the slot of the locks is migrating; wait for the resharding, or run `redis-cli --cluster fix`",
        );
    }
    if mentions(&["unknown command"]) && mentions(&["evalsha"]) {
        return Error::invalid("the server runs no scripts; for a Sentinel, use redis+sentinel://");
    }
    if mentions(&["db index is out of range", "no such master", "cluster support disabled"]) {
        return Error::invalid(text);
    }
    if has_code(&BUSY) {
        return Error::try_again(text);
    }
    let kind = if has_code(&DEPOSED)
        || mentions(&[
            "max number of clients",
            "is busy",
            "non local key",
            "cluster is down",
            "slot migration",
        ]) {
        ErrorKind::Unavailable
    } else if has_code(&["NOAUTH", "NOPERM", "WRONGPASS"])
        || mentions(&["certificate", "user executing the script", "acl failure"])
        || error.kind() == redis::ErrorKind::AuthenticationFailed
    {
        ErrorKind::Denied
    } else if error.is_io_error() || error.is_unrecoverable_error() {
        ErrorKind::Unavailable
    } else {
        ErrorKind::Engine
    };
    Error::new(kind, text)
}
