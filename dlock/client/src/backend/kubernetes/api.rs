//! Sends requests for Leases to the API server, and classifies errors.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::header::DATE;
use http::{Response, StatusCode};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::fmt::rfc2822::DateTimeParser;
use kube::api::{
    DeleteParams, GetParams, ListParams, Patch, PatchParams, PostParams, Preconditions,
};
use kube::client::{AuthError, Body};
use kube::core::response::StatusDetails;
use kube::core::{ObjectList, ObjectMeta, Request, Status, request};
use kube::{Client, Resource};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::lease::{Observed, labelled};
use crate::backend::error::{Error, ErrorKind, with_causes};
use crate::backend::pool::in_time;

/// The credential plugins of cloud providers take several seconds.
pub(super) const PLUGIN_TIMEOUT: Duration = Duration::from_secs(20);
/// The name under which the API server records this backend's changes.
const MANAGER: &str = "dlock";
const ROLE: &str =
    "the role needs the verbs get, list, watch, create, update, patch and delete for Leases";

/// The Leases of one namespace.
///
/// A method returns `None` or `false` if its Lease is missing or has changed. A gateway can answer in place of the API
/// server, so a response counts only if it names that Lease.
#[derive(Clone)]
pub(super) struct Leases {
    pub(super) client: Client,
    requests: Request,
    credentials: Arc<Credentials>,
    has_plugin: bool,
}

#[derive(Default)]
struct Credentials {
    have_worked: AtomicBool,
    are_refused: AtomicBool,
}

/// The reply to a deletion: the Lease if it has finalizers, and otherwise a status.
#[derive(Deserialize)]
struct Deleted {
    details: Option<StatusDetails>,
    metadata: ObjectMeta,
}

impl Leases {
    pub(super) fn new(client: Client, has_plugin: bool) -> Self {
        let requests = Request::new(Lease::url_path(&(), Some(client.default_namespace())));
        Self { client, requests, credentials: Arc::default(), has_plugin }
    }

    /// Returns `true` if the client needs new credentials.
    pub(super) fn is_refused(&self) -> bool {
        self.credentials.are_refused.load(Ordering::Relaxed)
    }

    pub(super) async fn get(&self, name: &str) -> Result<Option<Observed>, Error> {
        self.observe(name, self.requests.get(name, &GetParams::default())).await
    }

    /// Like [`get`](Self::get), but makes the server record the renewals of a held Lease, so that it can expire.
    ///
    /// The server keeps no managed fields for an object that was created empty or was stripped of them. It starts again
    /// when a client applies a field, here the label `kind`.
    pub(super) async fn get_timed(
        &self,
        name: &str,
        kind: &str,
    ) -> Result<Option<Observed>, Error> {
        let found = self.get(name).await?;
        let Some(untimed) = found.as_ref().filter(|it| it.renewed().is_none() && it.seconds() > 0)
        else {
            return Ok(found);
        };
        let mut label = labelled(name.to_owned(), kind);
        label.metadata.uid.clone_from(&untimed.lease.metadata.uid);
        // An observer may lack the permission.
        Ok(self.patch(name, Patch::Apply(&label)).await.ok().flatten().or(found))
    }

    /// Creates a Lease, unless it exists.
    pub(super) async fn create(&self, lease: &Lease) -> Result<Option<Observed>, Error> {
        self.observe(name(lease), self.requests.create(&as_manager(), encode(lease))).await
    }

    /// Replaces a Lease if it still has the UID and the resource version in `lease`.
    pub(super) async fn replace(&self, mut lease: Lease) -> Result<Option<Observed>, Error> {
        // The server then uses its own copy, and need not parse ours.
        lease.metadata.managed_fields = None;
        self.observe(
            name(&lease),
            self.requests.replace(name(&lease), &as_manager(), encode(&lease)),
        )
        .await
    }

    pub(super) async fn patch(
        &self,
        name: &str,
        patch: Patch<&Lease>,
    ) -> Result<Option<Observed>, Error> {
        self.observe(name, self.requests.patch(name, &PatchParams::apply(MANAGER), &patch)).await
    }

    /// Deletes a Lease if it still has the resource version in `lease`, or unconditionally if that is `None`.
    pub(super) async fn delete(&self, lease: &Lease) -> Result<bool, Error> {
        let (name, resource_version) = (name(lease), lease.metadata.resource_version.clone());
        let params =
            DeleteParams::default().preconditions(Preconditions { resource_version, uid: None });
        let Some((Deleted { details, metadata }, _)) =
            self.send(name, self.requests.delete(name, &params)).await?
        else {
            return Ok(false);
        };
        confirm(name, details.map(|it| it.name).or(metadata.name).as_deref()).and(Ok(true))
    }

    /// Tries every verb on a Lease that does not exist, without creating it.
    pub(super) async fn rehearse(&self, lease: &Lease) -> Result<(), Error> {
        let (name, dry_run) = (name(lease), PostParams { dry_run: true, ..as_manager() });
        let create = self.observe(name, self.requests.create(&dry_run, encode(lease)));
        let update = self.observe(name, self.requests.replace(name, &dry_run, encode(lease)));
        // One request at a time needs only one connection.
        create.await?;
        update.await?;
        self.get(name).await?;
        self.patch(name, Patch::Merge(lease)).await?;
        self.delete(lease).await.map(drop)
    }

    /// Returns one page of the Leases that match a label selector, and the API server's time.
    pub(super) async fn list(
        &self,
        selector: &str,
        params: ListParams,
    ) -> Result<(ObjectList<Lease>, Timestamp), Error> {
        let request = self.requests.list(&params.labels(selector));
        let page = in_time(self.send("", request)).await?;
        page.ok_or_else(|| Error::new(ErrorKind::Unsupported, "the server has no API for Leases"))
    }

    async fn observe(&self, name: &str, request: Built) -> Result<Option<Observed>, Error> {
        let Some((lease, now)) = self.send::<Lease>(name, request).await? else { return Ok(None) };
        confirm(name, lease.metadata.name.as_deref()).and(Ok(Some(Observed { lease, now })))
    }

    /// Sends a request once. If the token is due, `kube` first runs the plugin, and discards the new token together with
    /// a dropped request. With a plugin, the request therefore outlives this future, and the retry finds the token.
    async fn transmit(&self, request: http::Request<Body>) -> Result<Response<Body>, Error> {
        if !self.has_plugin {
            return self.client.send(request).await.map_err(failure);
        }
        let client = self.client.clone();
        let task = tokio::spawn(timeout(PLUGIN_TIMEOUT, async move { client.send(request).await }));
        let result = task.await.map_err(|panic| Error::new(ErrorKind::Engine, panic))?;
        result.map_err(|_| Error::timeout())?.map_err(failure)
    }

    /// Sends a request. If credentials stop working, the error is transient, and the retry loads them again.
    async fn exchange(&self, request: http::Request<Vec<u8>>) -> Result<Response<Body>, Error> {
        let Credentials { have_worked, are_refused } = &*self.credentials;
        let result = match self.client.valid_until().is_some_and(|until| until <= Timestamp::now())
        {
            true => Err(Error::new(ErrorKind::Denied, "the client certificate has expired")),
            false => self.transmit(request.map(Body::from)).await,
        };
        let refusal = match result {
            Ok(response) if response.status() == StatusCode::UNAUTHORIZED => {
                refusal(401, response.status())
            }
            Err(error) if error.kind() == ErrorKind::Denied => error,
            result => return result.inspect(|_| have_worked.store(true, Ordering::Relaxed)),
        };
        are_refused.store(true, Ordering::Relaxed);
        Err(if have_worked.load(Ordering::Relaxed) {
            Error::new(ErrorKind::Unavailable, refusal)
        } else {
            refusal
        })
    }

    /// Sends a request for the Lease `name`. Returns the body of the response, and its `Date` header.
    async fn send<T: DeserializeOwned>(
        &self,
        name: &str,
        request: Built,
    ) -> Result<Option<(T, Timestamp)>, Error> {
        let request = request.map_err(Error::invalid)?;
        let mut response = self.exchange(request.clone()).await?;
        if response.status() == StatusCode::FORBIDDEN {
            // A server that is starting forbids everything until it has loaded the roles.
            let probe = http::Request::get("/readyz").body(Vec::new()).map_err(Error::invalid)?;
            if !self.exchange(probe).await?.status().is_success() {
                let message =
                    "access is forbidden, and the server does not report that it is ready";
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
            response = self.exchange(request).await?;
        }
        let (head, body) = response.into_parts();
        let body = body.collect_bytes().await.map_err(failure)?;
        if !head.status.is_success() {
            let Status { details, message, .. } = serde_json::from_slice(&body).unwrap_or_default();
            return match (head.status.as_u16(), details) {
                (404, Some(it)) if it.kind == "namespaces" => Err(Error::invalid(message)),
                (404 | 409, Some(it)) if it.group == Lease::group(&()) && it.name == name => {
                    Ok(None)
                }
                (code, _) => {
                    Err(refusal(code, format!("{}: {message}", head.status).trim_end_matches(": ")))
                }
            };
        }
        let date =
            head.headers.get(DATE).and_then(|it| DateTimeParser::new().parse_timestamp(it).ok());
        let problem = match (serde_json::from_slice(&body), date) {
            (Ok(body), Some(date)) => return Ok(Some((body, date))),
            (Ok(_), None) => "has no Date header".to_owned(),
            (Err(error), _) => format!("is malformed: {error}"),
        };
        Err(Error::new(ErrorKind::Unavailable, format_args!("a response {problem}")))
    }
}

type Built = Result<http::Request<Vec<u8>>, request::Error>;

fn confirm(expected: &str, named: Option<&str>) -> Result<(), Error> {
    match named == Some(expected) {
        true => Ok(()),
        false => Err(Error::new(
            ErrorKind::Unavailable,
            format_args!("a response is not about the Lease {expected}"),
        )),
    }
}

fn name(lease: &Lease) -> &str {
    lease.metadata.name.as_deref().unwrap_or_default()
}

fn as_manager() -> PostParams {
    PostParams { field_manager: Some(MANAGER.into()), ..PostParams::default() }
}

fn encode(lease: &Lease) -> Vec<u8> {
    serde_json::to_vec(lease).expect("a Lease can be encoded in memory")
}

fn refusal(code: u16, message: impl fmt::Display) -> Error {
    let kind = match code {
        401 => ErrorKind::Denied,
        403 => return Error::new(ErrorKind::Denied, message).if_denied(ROLE),
        // 410 means that a listing took too long.
        410 | 429 => return Error::try_again(message),
        300..=399 | 404 | 408 | 409 | 500.. => ErrorKind::Unavailable,
        _ => ErrorKind::Engine,
    };
    Error::new(kind, message)
}

pub(super) fn failure(error: kube::Error) -> Error {
    use kube::Error::{
        Api, Auth, HyperError, ProxyProtocolDisabled, ProxyProtocolUnsupported, ReadEvents, Service,
    };
    const NO_CREDENTIALS: &str =
        "cannot obtain credentials from the token file or the credential plugin";
    match error {
        Api(status) => refusal(status.code, status.message),
        // The next three errors can quote the output of a credential plugin, or the password of a proxy.
        Auth(_) => Error::new(ErrorKind::Denied, NO_CREDENTIALS),
        // The retry runs the plugin again.
        Service(cause) if cause.is::<AuthError>() => {
            Error::new(ErrorKind::Unavailable, NO_CREDENTIALS)
        }
        ProxyProtocolDisabled { .. } | ProxyProtocolUnsupported { .. } => {
            Error::new(ErrorKind::Unsupported, "the URL of the proxy must start with http://")
        }
        HyperError(_) | ReadEvents(_) | Service(_) => {
            let text = with_causes(&error);
            let is_refused = text.to_lowercase().contains("certificate");
            Error::new(if is_refused { ErrorKind::Denied } else { ErrorKind::Unavailable }, text)
        }
        _ => Error::new(ErrorKind::Engine, with_causes(&error)),
    }
}
