//! Finds the API server, the credentials and the namespace.

use std::env;
use std::error::Error as _;

use hyper_util::client::proxy::matcher::Matcher;
use kube::Config;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};

use super::lease::is_dns_label;
use crate::backend::error::Error;
use crate::backend::url::Url;

/// Uses the first source that is configured: the URL, `KUBECONFIG`, the pod's service account, or `~/.kube/config`.
///
/// `Config::infer` would skip a broken source, and could then take locks in another cluster.
pub(super) async fn load(mut url: Url) -> Result<Config, Error> {
    let (path, context) = (url.take("kubeconfig"), url.take("context"));
    let namespace = url.take("namespace");
    url.refuse_other_parameters()?;
    if !url.location.trim_matches('/').is_empty() {
        return Err(Error::invalid(
            "a kubernetes: URL has no host or path; write kubernetes:?namespace=NAME&kubeconfig=FILE",
        ));
    }
    let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
    let wants_file = path.is_some() || context.is_some() || is_set("KUBECONFIG");
    let mut config = if !wants_file && is_set("KUBERNETES_SERVICE_HOST") {
        Config::incluster().map_err(|error| {
            Error::invalid(format_args!("cannot use the pod's service account: {error}"))
        })?
    } else {
        let file = path.map_or_else(Kubeconfig::read, Kubeconfig::read_from).map_err(invalid)?;
        let options = KubeConfigOptions { context, ..KubeConfigOptions::default() };
        let has_own_proxy = own_proxy(&file, &options).is_some_and(|proxy| !proxy.is_empty());
        let mut config = Config::from_custom_kubeconfig(file, &options).await.map_err(invalid)?;
        // `kube` applies `HTTPS_PROXY` without its exceptions.
        config.proxy_url.take_if(|_| !has_own_proxy && is_exempt(&config.cluster_url));
        config
    };
    let namespace = namespace.unwrap_or(config.default_namespace).trim().to_owned();
    if !is_dns_label(&namespace) {
        return Err(Error::invalid(format_args!("{namespace:?} is not a valid namespace")));
    }
    config.default_namespace = namespace;
    config.default_retry = false; // the client retries
    Ok(config)
}

fn own_proxy<'a>(file: &'a Kubeconfig, options: &KubeConfigOptions) -> Option<&'a String> {
    let name = options.context.as_ref().or(file.current_context.as_ref())?;
    let context = file.contexts.iter().find(|it| it.name == *name)?.context.as_ref()?;
    file.clusters.iter().find(|it| it.name == context.cluster)?.cluster.as_ref()?.proxy_url.as_ref()
}

/// Returns `true` if `NO_PROXY` lists `server`.
fn is_exempt(server: &http::Uri) -> bool {
    let list =
        ["NO_PROXY", "no_proxy"].into_iter().flat_map(env::var).find(|list| !list.is_empty());
    // Unlike the matcher, `kubectl` accepts a port, and `*.` before a domain.
    let port = format!(":{}", server.port_u16().unwrap_or(443));
    let entries = list.iter().flat_map(|list| list.split(',')).map(str::trim);
    let entries =
        Vec::from_iter(entries.map(|it| {
            it.trim_end_matches(&port).trim_start_matches("*.").trim_matches(['[', ']'])
        }));
    entries.contains(&"*")
        || Matcher::builder()
            .all("http://proxy")
            .no(entries.join(","))
            .build_lossy()
            .intercept(server)
            .is_none()
}

fn invalid(error: KubeconfigError) -> Error {
    let problem = match (&error, error.source()) {
        // The parser's message quotes the file, which contains credentials.
        (KubeconfigError::Parse(error), _) => match error.location() {
            Some(location) => format!("line {} is malformed", location.line()),
            None => "it is malformed".to_owned(),
        },
        (KubeconfigError::ReadConfig(..), _) | (_, None) => error.to_string(),
        (_, Some(cause)) => format!("{error}: {cause}"),
    };
    Error::invalid(format_args!("cannot use the kubeconfig: {problem}"))
}
