//! Runs the user's commands. Their arguments and their output may hold a secret address, so an error has no word of them.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use nix::unistd::{AccessFlags, Uid, User, access};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::sleep;

use super::message::Message;
use crate::output::warn;
use crate::shell;

const DEADLINE: Duration = Duration::from_secs(30);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5 * 60);
const HEARTBEAT_RETRY: Duration = Duration::from_secs(30);
/// The heartbeat stops when no message could be sent for so long. Then only the watchdog can alert anybody.
const MUTE: Duration = Duration::from_secs(60);
/// Linux reads so many bytes of a script's first line.
const HEAD_BYTES: u64 = 256;

/// What the loops of the messages and of the heartbeat tell each other.
#[derive(Debug, Default)]
pub(super) struct Pulse {
    pub does_daemon_answer: bool,
    /// Since when the command has been failing, or cannot be executed.
    pub failing_since: Option<Instant>,
    pub heartbeat_error: Option<String>,
}

/// Runs the heartbeat command, if there is one. Does not return. `speedup` divides its times.
pub(super) async fn beat(command: Option<&str>, pulse: &watch::Sender<Pulse>, speedup: u32) {
    let Some(command) = command else { return std::future::pending().await };
    let can_alert = |pulse: &Pulse| {
        pulse.does_daemon_answer && pulse.failing_since.is_none_or(|since| since.elapsed() < MUTE / speedup)
    };
    loop {
        let _ = pulse.subscribe().wait_for(can_alert).await;
        let mut process = with_login_variables("sh".as_ref());
        process.args(["-c", command]);
        let error = failure(shell::run_with_input(process, None, DEADLINE).await).err();
        if let Some(error) = &error {
            warn(&format!("the heartbeat command has failed: {error}"));
        }
        let pause = if error.is_some() { HEARTBEAT_RETRY } else { HEARTBEAT_INTERVAL };
        pulse.send_modify(|pulse| pulse.heartbeat_error = error);
        sleep(pause / speedup).await;
    }
}

pub(super) async fn send(command: &[OsString], message: &Message) -> Result<(), String> {
    let (program, arguments) = command.split_first().ok_or("there is no command")?;
    let mut process = with_login_variables(program);
    process.args(arguments).env("GOSSIPD_SUBJECT", &message.subject).env("GOSSIPD_TEXT", &message.text);
    let input = serde_json::to_string(message).map_err(|error| error.to_string())? + "\n";
    let ended = shell::run_with_input(process, Some(input.as_bytes()), DEADLINE).await;
    // For a script with CRLF, the system only says that a file is missing.
    failure(ended).map_err(|error| obstacle(command).unwrap_or(error))
}

/// systemd sets these variables only in a unit with `User=`, and that line would override a drop-in with `DynamicUser=yes`.
fn with_login_variables(program: &OsStr) -> Command {
    let (home, name) = match User::from_uid(Uid::effective()) {
        Ok(Some(user)) => (user.dir, user.name),
        _ => (PathBuf::from("/"), Uid::effective().to_string()),
    };
    let variables = [("HOME", home.as_os_str()), ("USER", name.as_ref()), ("LOGNAME", name.as_ref())];

    let mut process = Command::new(program);
    process.envs(variables.into_iter().filter(|(name, _)| env::var_os(name).is_none()));
    process
}

fn failure(ended: io::Result<Option<ExitStatus>>) -> Result<(), String> {
    match ended {
        Ok(Some(status)) if status.success() => Ok(()),
        Ok(Some(status)) => Err(status.to_string()),
        Ok(None) => Err(format!("no end within {} s", DEADLINE.as_secs())),
        Err(error) => Err(format!("it cannot be started: {error}")),
    }
}

/// Why the command cannot be executed, as far as its file shows that.
pub(super) fn obstacle(command: &[OsString]) -> Option<String> {
    let reason = match locate(command.first()?) {
        None => "its file does not exist",
        Some(file) if file.metadata().is_ok_and(|file| file.mode() & 0o111 == 0) => {
            "its file is not executable, which 'chmod 700 FILE' corrects"
        }
        Some(file) if !is_executable(&file) => "the notifier's user may not execute its file",
        Some(file) => mistake_in_script(&file)?,
    };
    Some(format!("it cannot be started: {reason}"))
}

fn is_executable(file: &Path) -> bool {
    file.is_file() && access(file, AccessFlags::X_OK).is_ok()
}

fn locate(program: &OsStr) -> Option<PathBuf> {
    if program.as_bytes().contains(&b'/') {
        let file = PathBuf::from(program);
        // A folder that is closed to this user may have it.
        return file.try_exists().unwrap_or(true).then_some(file);
    }
    let path = env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/bin:/usr/bin".into());
    env::split_paths(&path).map(|folder| folder.join(program)).find(|file| is_executable(file))
}

fn mistake_in_script(file: &Path) -> Option<&'static str> {
    let mut head = Vec::new();
    File::open(file).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    if head.contains(&0) {
        return None;
    }

    let line = head.split(|byte| *byte == b'\n').next()?;
    if line.ends_with(b"\r") {
        return Some(r#"its file has Windows line endings (CRLF), which 'sed -i "s/\r$//" FILE' removes"#);
    }
    let Some(line) = line.strip_prefix(b"#!") else {
        return Some("its file does not begin with a line such as #!/bin/sh");
    };
    let interpreter = line.split(u8::is_ascii_whitespace).find(|word| !word.is_empty()).unwrap_or_default();
    (!is_executable(Path::new(OsStr::from_bytes(interpreter))))
        .then_some("the interpreter in its first line does not exist")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A folder stands for the script of another user, as root may execute every script.
    #[test]
    fn file_with_the_mode_of_a_program_gets_no_advice_to_change_its_mode() {
        let reason = obstacle(&["/".into()]);
        assert_eq!(reason.as_deref(), Some("it cannot be started: the notifier's user may not execute its file"));
    }
}
