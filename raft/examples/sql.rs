//! An HTTP service that stores notes in a replicated SQLite database. `docs/sqlite.md` shows how to run it.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use raft::sqlite::{Database, Error, Replica};
use raft::{Client, cluster::net::Server};
use tokio::signal::unix::{SignalKind, signal};

const MIGRATIONS: &[&str] =
    &["CREATE TABLE notes (key TEXT PRIMARY KEY, text TEXT, saved_at DEFAULT CURRENT_TIMESTAMP)"];

type Reply<T> = Result<T, (StatusCode, String)>;

async fn write(db: State<Database>, Path(key): Path<String>, text: String) -> Reply<()> {
    let written = db.execute("REPLACE INTO notes (key, text) VALUES (?, ?)", (key, text));
    written.await.map(drop).map_err(failure)
}

async fn read(db: State<Database>, Path(key): Path<String>) -> Reply<String> {
    let note = db.query_optional("SELECT text FROM notes WHERE key = ?", [key]);
    note.await.map_err(failure)?.ok_or((StatusCode::NOT_FOUND, "no such note".into()))
}

fn failure(error: Error) -> (StatusCode, String) {
    (StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let [_, id, nodes, http, directory] = &std::env::args().collect::<Vec<_>>()[..] else {
        anyhow::bail!("usage: sql ID NODES HTTP_ADDRESS DIRECTORY");
    };
    tracing_subscriber::fmt().init();
    let replica = Replica::new(format!("{directory}/notes.db"));
    let builder = Client::builder("notes", replica.config()).directory(directory);
    let (client, server) = builder.serve(id.parse()?, nodes)?;
    let db = replica.database(client);
    let serve = async {
        db.migrate(MIGRATIONS).await?;
        let mut terminate = signal(SignalKind::terminate())?;
        let routes = axum::Router::new().route("/notes/{key}", axum::routing::get(read).put(write));
        let http = axum::serve(tokio::net::TcpListener::bind(http).await?, routes.with_state(db));
        anyhow::Ok(http.with_graceful_shutdown(async move { _ = terminate.recv().await }).await?)
    };
    tokio::select! {
        served = serve => served?,
        failure = server.failed() => return Err(failure.into()),
    }
    server.retire_async(Duration::from_secs(5), Server::hand_over).await;
    Ok(())
}
