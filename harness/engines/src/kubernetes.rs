//! The Kubernetes API server.

use std::fs;
use std::path::PathBuf;

use crate::error::{Error, Result};
use crate::etcd::{ETCD, Etcd};
use crate::program::{CURL, Program, curl, output};
use crate::server::Server;

const API_SERVER: Program = Program {
    name: "kube-apiserver",
    install: "micromamba install -c conda-forge kubernetes-server",
};

const SCHEDULER: Program = Program { name: "kube-scheduler", ..API_SERVER };

/// A user of the API server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum User {
    /// The user `admin`, who has all permissions.
    Admin,
    /// The user `app`, who has no permissions until a role is bound to it.
    Unprivileged,
}

impl User {
    /// Returns the user's bearer token.
    pub fn token(self) -> &'static str {
        match self {
            Self::Admin => "secret-admin",
            Self::Unprivileged => "secret-app",
        }
    }
}

/// An API server with role-based access control, and without nodes or controllers.
#[non_exhaustive]
pub struct Kubernetes {
    /// The API server process.
    pub server: Server,
    /// The API server's storage.
    pub etcd: Etcd,
}

impl Kubernetes {
    /// The required programs.
    pub const PROGRAMS: &[Program] = &[API_SERVER, ETCD, CURL];

    /// Starts an API server on a new etcd with one member.
    pub fn start(options: &str) -> Result<Self> {
        API_SERVER.find()?;
        Self::start_on(Etcd::start(1, "")?, options)
    }

    /// Starts an API server on `etcd`.
    pub fn start_on(etcd: Etcd, options: &str) -> Result<Self> {
        let mut server = Server::new(API_SERVER, |server| {
            let paths = ["/readyz", "/api/v1/namespaces/default"];
            paths.iter().try_for_each(|path| request(server, "GET", path, "").map(drop))
        })?;
        let (admin, app) = (User::Admin.token(), User::Unprivileged.token());
        let tokens = format!("{admin},admin,1,system:masters\n{app},app,2\n");
        fs::write(server.home().join("tokens.csv"), tokens)?;
        let storage: Vec<_> =
            etcd.members.iter().map(|it| format!("http://{}", it.address())).collect();
        server.arguments = format!(
            "--bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={} --etcd-servers={} \
            --tls-cert-file=server.crt --tls-private-key-file=server.key --cert-dir=. \
            --token-auth-file=tokens.csv --authorization-mode=RBAC --endpoint-reconciler-type=none \
            --service-account-key-file=server.crt --service-account-signing-key-file=server.key \
            --service-account-issuer=https://localhost --service-cluster-ip-range=10.0.0.0/24 {options}",
            server.port(),
            storage.join(",")
        );
        server.restart()?;
        Ok(Self { server, etcd })
    }

    /// Writes a kubeconfig for `user` and the namespace `default`, and returns its path.
    pub fn kubeconfig(&self, user: User) -> Result<PathBuf> {
        self.kubeconfig_via(user, self.server.port())
    }

    /// Writes a kubeconfig that reaches the API server through a relay on `port`.
    pub fn kubeconfig_via(&self, user: User, port: u16) -> Result<PathBuf> {
        let (home, token) = (self.server.home(), user.token());
        let ca = home.join("ca.crt");
        let config = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: test\n\
            clusters: [{{name: test, cluster: {{server: 'https://localhost:{port}', certificate-authority: {ca:?}}}}}]\n\
            users: [{{name: test, user: {{token: {token}}}}}]\n\
            contexts: [{{name: test, context: {{cluster: test, user: test, namespace: default}}}}]\n"
        );
        let path = home.join(format!("{user:?}-{port}.yaml"));
        // A client may be reading the file from an earlier call.
        if !path.exists() {
            fs::write(&path, config)?;
        }
        Ok(path)
    }

    /// Starts a program that campaigns with client-go for a Lease in the namespace `default`. Its lease lasts 10 s.
    pub fn candidate(&self, lease: &str) -> Result<Server> {
        let mut scheduler = Server::new(SCHEDULER, |server| {
            let log = fs::read_to_string(server.home().join("log"))?.to_lowercase();
            match log.contains("attempting to acquire leader lease") {
                true => Ok(()),
                false => Err(Error::Failed("it does not campaign".to_owned())),
            }
        })?;
        scheduler.arguments = format!(
            "--kubeconfig={} --bind-address=127.0.0.1 --secure-port={} \
            --tls-cert-file=server.crt --tls-private-key-file=server.key \
            --leader-elect-resource-namespace=default --leader-elect-resource-name={lease} \
            --leader-elect-lease-duration=10s --leader-elect-renew-deadline=9s --leader-elect-retry-period=500ms",
            self.kubeconfig(User::Admin)?.display(),
            scheduler.port(),
        );
        scheduler.restart()?;
        Ok(scheduler)
    }

    /// Sends a request as the administrator and returns the response. `body` is JSON, or empty.
    pub fn request(&self, method: &str, path: &str, body: &str) -> Result<String> {
        request(&self.server, method, path, body)
    }
}

fn request(server: &Server, method: &str, path: &str, body: &str) -> Result<String> {
    let mut command = curl(&format!("https://localhost:{}{path}", server.port()))?;
    command.current_dir(server.home());
    command.args([
        "--cacert",
        "ca.crt",
        "--request",
        method,
        "--oauth2-bearer",
        User::Admin.token(),
    ]);
    if !body.is_empty() {
        command.args(["--header", "Content-Type: application/json", "--data-raw", body]);
    }
    output(&mut command)
}
