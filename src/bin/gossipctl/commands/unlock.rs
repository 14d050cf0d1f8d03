//! `gossipctl unlock` and `gossipctl unlock-key`: the key of managers with autolock.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::path::{Path, PathBuf};

use clap::Args;
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};

use crate::api::UnlockKey;
use crate::client::Client;
use crate::names::node_names;
use crate::options::read_file;
use crate::output::{Exit, Failure, Outcome};

/// Largest input with a key.
const KEY_BYTES_MAX: u64 = 1024 * 1024;

const UNLOCK_EXAMPLES: &str = "\
Examples:
  Unlock this manager, and enter the key when asked:
    gossipctl unlock

  Read the key from a file:
    gossipctl unlock --key-file /media/usb/gossipd.key";

const KEY_EXAMPLES: &str = "\
Examples:
  Print only the key:
    gossipctl unlock-key --quiet

  Replace the key after a manager was removed:
    gossipctl unlock-key --rotate";

/// Arguments of `unlock`.
#[derive(Debug, Args)]
#[command(after_help = UNLOCK_EXAMPLES)]
pub(crate) struct UnlockArgs {
    /// File with the unlock key [default: a line of stdin]
    #[arg(long, value_name = "PATH")]
    key_file: Option<PathBuf>,
}

/// Arguments of `unlock-key`.
#[derive(Debug, Args)]
#[command(after_help = KEY_EXAMPLES)]
pub(crate) struct UnlockKeyArgs {
    /// Replace the key. A manager that is down or locked needs the earlier key once more
    #[arg(long)]
    rotate: bool,

    /// Print only the key
    #[arg(short, long)]
    quiet: bool,
}

/// Reads a line. A terminal does not show it.
fn ask_for_key() -> io::Result<String> {
    let (input, mut line) = (io::stdin(), String::new());
    let settings = input.is_terminal().then(|| tcgetattr(&input)).transpose()?;
    if let Some(mut silent) = settings.clone() {
        write!(io::stderr(), "Unlock key: ")?;
        silent.local_flags.remove(LocalFlags::ECHO);
        silent.local_flags.insert(LocalFlags::ECHONL);
        tcsetattr(&input, SetArg::TCSANOW, &silent)?;
    }
    let read = input.lock().take(KEY_BYTES_MAX).read_line(&mut line);
    settings.map(|settings| tcsetattr(&input, SetArg::TCSANOW, &settings)).transpose()?;
    read.map(|_| line)
}

/// Runs `unlock`.
pub(crate) async fn run(socket: &Path, UnlockArgs { key_file }: UnlockArgs) -> Result<Outcome, Failure> {
    let client = Client::connect(socket).await?;
    if !client.settings().await?.locked {
        return Ok(Outcome::data("This node is not locked.\n".to_owned()));
    }
    let key = match &key_file {
        Some(path) => read_file(path, "the key", KEY_BYTES_MAX)?,
        None => ask_for_key().map_err(|error| Failure::new(Exit::Failed, format!("cannot read the key: {error}")))?,
    };
    client.unlock(&key).await?;
    Ok(Outcome::data("This manager is unlocked.\n".to_owned()))
}

fn key_text(answer: &UnlockKey) -> Result<&str, Failure> {
    let none = || Failure::new(Exit::Failed, "there is no unlock key: 'gossipctl update --autolock' makes one");
    answer.key.as_deref().ok_or_else(none)
}

/// The key, and what it is for.
pub(crate) fn key_output(answer: &UnlockKey) -> Result<String, Failure> {
    Ok(format!(
        "After each start of a manager, run 'gossipctl unlock' there, and enter this key:\n\n    {}\n\n\
         Keep the key outside of the cluster. If all managers are locked and the key is lost, the secrets of services are lost.\n",
        key_text(answer)?
    ))
}

/// Runs `unlock-key`.
pub(crate) async fn run_key(socket: &Path, UnlockKeyArgs { rotate, quiet }: UnlockKeyArgs) -> Result<Outcome, Failure> {
    let client = Client::connect(socket).await?;
    let answer = if rotate { client.rotate_unlock_key().await? } else { client.unlock_key().await? };
    let mut outcome = Outcome::data(if quiet { format!("{}\n", key_text(&answer)?) } else { key_output(&answer)? });
    if rotate && !answer.away.is_empty() {
        let names = node_names(&client, &answer.away).await;
        outcome.warnings.push(format!("keep the earlier key until these managers are unlocked with it: {names}"));
    }
    Ok(outcome)
}
