//! An HTTP service with its own `SqliteMachine` and a watch. It takes the same arguments as the example `sql`.
#![allow(clippy::print_stdout)]

use std::fmt::Debug;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use raft::cluster::NodeId;
use raft::cluster::net::Server;
use raft::sqlite::rusqlite::{Connection, OptionalExtension, Result};
use raft::sqlite::{Sqlite, SqliteMachine};
use raft::{Call, Change, Client, Config, Durable, LogIndex, ReadLevel};
use tokio::signal::unix::{SignalKind, signal};

#[derive(Clone, Debug, Hash, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
enum Command {
    Put(String, String),
    Add(String),
}

struct Notes;

impl SqliteMachine for Notes {
    type Command = Command;
    type Output = i64;
    type Query = Option<String>; // `None` counts the notes
    type Answer = Option<String>;

    fn setup(&self, db: &Connection) -> Result<()> {
        db.execute_batch("CREATE TABLE IF NOT EXISTS notes (key TEXT PRIMARY KEY, text TEXT)")
    }

    fn apply(&self, db: &Connection, _: LogIndex, command: &Command) -> Result<i64> {
        let put = "REPLACE INTO notes VALUES (?, ?)";
        let add = "INSERT INTO notes VALUES (?, 1) ON CONFLICT DO UPDATE SET text = text + 1 RETURNING text + 0";
        match command {
            Command::Put(key, text) => db.prepare_cached(put)?.execute([key, text]).map(|_| 0),
            Command::Add(key) => db.prepare_cached(add)?.query_row([key], |row| row.get(0)),
        }
    }

    fn query(&self, db: &Connection, key: &Option<String>) -> Result<Option<String>> {
        let Some(key) = key else {
            return db.query_row("SELECT CAST(count(*) AS TEXT) FROM notes", [], |row| row.get(0));
        };
        db.query_row("SELECT text FROM notes WHERE key = ?", [key], |row| row.get(0)).optional()
    }
}

type Store = Client<Durable<Sqlite<Notes>>>;
type App = State<Store>;

async fn reply(call: Call<impl Debug>) -> (StatusCode, String) {
    match call.await {
        Ok(value) => (StatusCode::OK, format!("{value:?}\n")),
        Err(why) if why.is_without_effect() => (StatusCode::SERVICE_UNAVAILABLE, why.to_string()),
        Err(why) => (StatusCode::GATEWAY_TIMEOUT, why.to_string()),
    }
}

fn routes(here: NodeId) -> axum::Router<Store> {
    let local = move |app: App, key| reply(app.read_from(here, ReadLevel::Local, key));
    let put = |app: App, Path(key), text: String| reply(app.write(Command::Put(key, text)));
    let slow = |app: App, change| reply(app.with_timeout(Duration::from_secs(120)).change(change));
    axum::Router::new()
        .route("/notes/{key}", get(|app: App, Path(key)| reply(app.read(Some(key)))).put(put))
        .route("/add/{key}", post(|app: App, Path(key)| reply(app.write(Command::Add(key)))))
        .route("/local/{key}", get(move |app, Path(key)| local(app, Some(key))))
        .route("/count", get(move |app| local(app, None)))
        .route("/status", get(move |app: App| reply(app.status(here))))
        .route("/voters/{id}", post(move |app, Path(id)| slow(app, Change::AddVoter(id))))
}

async fn print_changes(store: Store) {
    loop {
        let Ok((index, _)) = store.read_indexed(Some(String::new())).await else { continue };
        println!("watching after {index}");
        let mut watch = store.watch(index);
        while let Ok(applied) = watch.next().await {
            let (Command::Put(key, _) | Command::Add(key)) = applied.command;
            println!("applied {} {key}", applied.index);
        }
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let [_, id, nodes, http, directory] = &std::env::args().collect::<Vec<_>>()[..] else {
        anyhow::bail!("usage: notes ID NODES HTTP_ADDRESS DIRECTORY");
    };
    let (here, database) = (id.parse()?, format!("{directory}/notes.db"));
    let config = Config::durable(move |_| Sqlite::open_concurrent(&database, Notes));
    tracing_subscriber::fmt().init();
    let (store, server) =
        Client::builder("notes", config).directory(directory).serve(here, nodes)?;
    tokio::spawn(print_changes(store.clone()));

    let mut terminate = signal(SignalKind::terminate())?;
    let listener = tokio::net::TcpListener::bind(http).await?;
    let http = axum::serve(listener, routes(here).with_state(store))
        .with_graceful_shutdown(async move { terminate.recv().await.unwrap_or(()) });
    tokio::select! {
        served = http => served?,
        failure = server.failed() => return Err(failure.into()),
    }
    server.retire_async(Duration::from_secs(5), Server::hand_over).await;
    Ok(())
}
