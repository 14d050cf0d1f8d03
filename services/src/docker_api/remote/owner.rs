//! The agent of the task's node. Only a few requests reach its engine, each about the container of a task.

use std::io;
use std::time::Duration;

use serde_json::{Map, Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, copy, split};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::{PIECE_BYTES, PING, Subject};
use crate::docker_api::api::Api;
use crate::docker_api::http::{BODY_BYTES_MAX, Request, answer_text, discard_input};
use crate::docker_api::refusal::{Refusal, refuse};
use crate::engine::escape;
use crate::host::http::Head;
use crate::model::json::{field, list, text};
use crate::model::problem::printable;

/// The fields of a new exec that reach the engine. It reads names in any case, so no other name is passed on.
const EXEC_FIELDS: [&str; 10] = [
    "AttachStdin",
    "AttachStdout",
    "AttachStderr",
    "ConsoleSize",
    "DetachKeys",
    "Tty",
    "Env",
    "Cmd",
    "User",
    "WorkingDir",
];
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// Characters of a program or a user in the log.
const LOGGED_CHARS_MAX: usize = 200;

/// The program of a new exec. Its arguments may have secrets.
pub(super) fn program(exec: &Value) -> String {
    let first = list(field(exec, "Cmd")).first().map(text).unwrap_or_default();
    printable(first.split(' ').next().unwrap_or_default(), LOGGED_CHARS_MAX)
}

fn unprivileged(body: &[u8]) -> Result<Value, Refusal> {
    let sent: Map<_, _> =
        serde_json::from_slice(body).map_err(|error| refuse(400, format!("the request is no JSON: {error}")))?;
    if sent.iter().any(|(name, value)| name.eq_ignore_ascii_case("Privileged") && *value == true) {
        return Err(refuse(
            403,
            "--privileged works only with the name or id of the container, on the node of the task",
        ));
    }
    let known = |(name, value): (String, Value)| {
        Some((EXEC_FIELDS.into_iter().find(|known| known.eq_ignore_ascii_case(&name))?.to_owned(), value))
    };
    Ok(sent.into_iter().filter_map(known).collect())
}

/// Sends all bytes in pieces, and then the end.
async fn send_answer(from: &mut (impl AsyncRead + Unpin), to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    let mut buffer = vec![0; PIECE_BYTES];
    loop {
        let Ok(read) = timeout(PING_INTERVAL, from.read(&mut buffer)).await else {
            to.write_u32(PING).await?;
            continue;
        };
        let length = match read {
            // The engine has closed the connection, and has left input unread.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => 0,
            length => length?,
        };
        let head = u32::try_from(length).map_err(io::Error::other)?.to_be_bytes();
        to.write_all(&[&head, buffer.get(..length).unwrap_or_default()].concat()).await?;
        if length == 0 {
            return Ok(());
        }
    }
}

impl Api {
    /// Answers a manager's request about the container with this id.
    pub(in crate::docker_api) async fn serve_container(
        &self,
        mut manager: BufReader<UnixStream>,
        id: &str,
        user: &str,
    ) -> io::Result<()> {
        self.answer_manager(&mut manager, id, user).await?;
        discard_input(&mut manager).await;
        Ok(())
    }

    async fn answer_manager(&self, manager: &mut BufReader<UnixStream>, id: &str, user: &str) -> io::Result<()> {
        let engine = match self.pass_on(manager, id, user).await {
            Ok(Passed::Open(engine)) => engine,
            Ok(Passed::Answered(status, body)) => {
                return send_answer(&mut answer_text(status, &body).as_bytes(), manager).await;
            }
            Err(Refusal { status, message }) => {
                let answer = answer_text(status, &json!({ "message": message }));
                return send_answer(&mut answer.as_bytes(), manager).await;
            }
        };
        let ((mut from_engine, mut to_engine), (mut from_manager, mut to_manager)) = (split(engine), split(manager));
        let input = async {
            let _ = copy(&mut from_manager, &mut to_engine).await;
            let _ = to_engine.shutdown().await;
            std::future::pending().await
        };
        tokio::select! {
            sent = send_answer(&mut from_engine, &mut to_manager) => sent,
            () = input => Ok(()),
        }
    }

    /// Checks the request, and sends it to the engine.
    async fn pass_on(&self, manager: &mut BufReader<UnixStream>, id: &str, user: &str) -> Result<Passed, Refusal> {
        let mut head = Head::read(manager).await?;
        let (request, tables, user) = (Request::of(&head), self.tables.snapshot(), printable(user, LOGGED_CHARS_MAX));
        let me = tables.own().map(|own| own.id);
        let task =
            tables.tasks().iter().find(|task| Some(task.node) == me && task.record.container.as_deref() == Some(id));
        let task = &task.ok_or_else(|| refuse(404, format!("No such container: {id}")))?.name;
        let path = match Subject::of(&request.method, &request.path) {
            Some(Subject::Container(_, verb)) => format!("/containers/{}/{verb}", escape(id)),
            Some(Subject::Exec(exec, verb)) => {
                let found = self.docker.get(&format!("/exec/{}/json", escape(exec))).await.unwrap_or_default();
                if text(field(&found, "ContainerID")) != id {
                    return Err(refuse(404, format!("No such exec instance: {exec}")));
                }
                format!("/exec/{}/{verb}", escape(exec))
            }
            None => return Err(refuse(403, "this request works only on the node of the task")),
        };
        // The client has agreed on its version with the manager's engine.
        let path = match request.version() {
            Some(wanted) => format!("/v1.{}{path}", self.docker.nearest_version(wanted).await.unwrap_or(wanted)),
            None => path,
        };
        if path.ends_with("/exec") {
            let exec = unprivileged(&head.read_body(manager, BODY_BYTES_MAX).await?)?;
            tracing::info!("exec: {user} runs {:?} in task {task}", program(&exec));
            let answer = self.docker.send("POST", &path, Some(&exec)).await?;
            return Ok(Passed::Answered(answer.status, serde_json::from_slice(&answer.body).unwrap_or_default()));
        }
        if path.ends_with("/archive") && request.method != "HEAD" {
            tracing::info!(
                "cp: {user} copies files {} task {task}",
                if request.method == "PUT" { "to" } else { "from" }
            );
        }
        head.target = format!("{path}?{}", request.raw_query);
        // The engine reads no second request.
        head.headers.set("Connection", "close");
        let send = async {
            let mut engine = self.docker.connect().await?;
            engine.write_all(head.text().as_bytes()).await.map(|()| engine)
        };
        send.await
            .map(Passed::Open)
            .map_err(|_| refuse(503, format!("the Docker Engine of task {task} does not answer")))
    }
}

enum Passed {
    /// The engine has the head of the request.
    Open(UnixStream),
    /// The status and the body of its answer.
    Answered(u16, Value),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exec_is_never_privileged_however_its_request_spells_that() {
        let passed = |body: &str| unprivileged(body.as_bytes()).map_err(|refusal| refusal.status);
        assert_eq!(passed(r#"{"Privileged":true}"#), Err(403));
        assert_eq!(passed(r#"{"privileged":true,"Privileged":false}"#), Err(403));
        let exec = passed(r#"{"Privileged":false,"Other":1,"cmd":["psql -p secret"]}"#);
        assert_eq!(exec.as_ref().map(program), Ok("psql".to_owned()));
        assert_eq!(exec, Ok(json!({ "Cmd": ["psql -p secret"] })));
    }
}
