//! The command line of `gossipctl`: the list of commands, and the start of the program.
//!
//! Commands and options are named as in `docker swarm` and `docker node`, where those have them.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use clap_complete::env::CompleteEnv;
use gossipd::cli::generate::GenerateArgs;
use gossipd::cli::without_empty_variables;

use crate::api::{DEFAULT_SOCKET, shorten};
use crate::commands::{
    answer, ask, backup, ca, completions, consul, doctor, endpoint, history, init, join, join_token, leave, members,
    metadata, network, node, notify, register, render, status, ui, unlock, update, version, watch,
};
use crate::output::{Exit, Failure, Outcome};
use crate::{external, overview};

/// Manage the gossipd daemon on this machine and its cluster
#[derive(Debug, Parser)]
#[command(name = "gossipctl", version, max_term_width = 100, after_help = Exit::help())]
#[command(subcommand_required = true, arg_required_else_help = true)]
pub(crate) struct Cli {
    /// Path of the daemon's socket
    #[arg(long, global = true, value_name = "PATH", env = "GOSSIPD_SOCKET", hide_env_values = true)]
    #[arg(default_value = DEFAULT_SOCKET, help_heading = "Global options")]
    socket: PathBuf,

    #[command(subcommand)]
    command: Command,
}

/// Commands of `gossipctl`.
#[derive(Debug, Subcommand)]
enum Command {
    /// Create a cluster, with this node as its first manager
    Init(init::InitArgs),
    /// Make the tokens of a new cluster whose machines start by themselves
    #[cfg(feature = "agent")]
    Prepare(crate::commands::prepare::PrepareArgs),
    /// Join a cluster
    Join(join::JoinArgs),
    /// Leave the cluster
    Leave(leave::LeaveArgs),
    /// Show, rotate or revoke join tokens
    JoinToken(join_token::JoinTokenArgs),
    /// Show or rotate the cluster's CA
    Ca(ca::CaArgs),
    /// Change settings of the cluster
    Update(update::UpdateArgs),
    /// Unlock this manager after its start
    Unlock(unlock::UnlockArgs),
    /// Show or rotate the key that unlocks managers
    UnlockKey(unlock::UnlockKeyArgs),
    /// List the nodes in the cluster
    Members(members::MembersArgs),
    /// Drain, activate and manage nodes
    #[command(subcommand, disable_help_subcommand = true)]
    Node(node::NodeCommand),
    /// Manage overlay networks
    #[command(subcommand, disable_help_subcommand = true)]
    Network(network::NetworkCommand),
    /// Register and list services, and take them out of use for a deploy
    #[command(subcommand, disable_help_subcommand = true)]
    Endpoint(endpoint::EndpointCommand),
    /// Show or change the metadata of this node
    Metadata(metadata::MetadataArgs),
    /// Keep a file up to date, such as a proxy's configuration
    Render(render::RenderArgs),
    /// Show the cluster in a web browser
    Ui(ui::UiArgs),
    /// Print changes in the cluster as they happen
    Watch(watch::WatchArgs),
    /// Show what has happened in the cluster, as this node saw it
    History(history::HistoryArgs),
    /// Run the command that nodes offer under a name, and show their answers
    Ask(ask::AskArgs),
    /// Offer a command to 'ask'
    Answer(answer::AnswerArgs),
    /// Run a command when a service or a node is down, and when it is back
    Notify(notify::NotifyArgs),
    /// Manage registers: small values for the whole cluster
    #[command(subcommand, disable_help_subcommand = true)]
    Register(register::RegisterCommand),
    /// Serve the services of the cluster to programs that read Consul's catalog
    Consul(consul::ConsulArgs),
    /// Show a summary of this node and its cluster, with findings
    Status(status::StatusArgs),
    /// Test the network between this node and other nodes
    Doctor(doctor::DoctorArgs),
    /// Write the state of this node into a file, to restore it
    Backup(backup::BackupArgs),
    /// Show the versions of gossipctl and of the daemon
    Version(version::VersionArgs),
    /// Print a completion script for a shell
    Completions(completions::CompletionsArgs),
    /// Write manual pages and completions
    #[command(hide = true)]
    Generate(GenerateArgs),
}

/// Runs a command.
pub(crate) async fn run(cli: Cli) -> Outcome {
    let Cli { socket, command } = cli;
    let socket = socket.as_path();
    let done = match command {
        Command::Init(args) => init::run(socket, args).await,
        #[cfg(feature = "agent")]
        Command::Prepare(args) => crate::commands::prepare::run(&args),
        Command::Join(args) => join::run(socket, args).await,
        Command::Leave(args) => leave::run(socket, &args).await,
        Command::JoinToken(args) => join_token::run(socket, args).await,
        Command::Ca(args) => ca::run(socket, args).await,
        Command::Update(args) => update::run(socket, args).await,
        Command::Unlock(args) => unlock::run(socket, args).await,
        Command::UnlockKey(args) => unlock::run_key(socket, args).await,
        Command::Members(args) => members::run(socket, &args).await,
        Command::Node(command) => node::run(socket, command).await,
        Command::Network(command) => network::run(socket, command).await,
        Command::Endpoint(command) => endpoint::run(socket, command).await,
        Command::Metadata(args) => metadata::run(socket, args).await,
        Command::Render(args) => render::run(socket, args).await,
        Command::Ui(args) => ui::run(socket, &args).await,
        Command::Watch(args) => watch::run(socket, args).await,
        Command::History(args) => history::run(socket, args).await,
        Command::Ask(args) => ask::run(socket, &args).await,
        Command::Answer(args) => answer::run(socket, args).await,
        Command::Notify(args) => notify::run(socket, &args).await,
        Command::Register(command) => register::run(socket, command).await,
        Command::Consul(args) => consul::run(socket, args).await,
        Command::Status(args) => status::run(socket, &args).await,
        Command::Doctor(args) => doctor::run(socket, args).await,
        Command::Backup(args) => backup::run(socket, args).await,
        Command::Version(args) => version::run(socket, &args).await,
        Command::Completions(args) => Ok(completions::run(&args)),
        Command::Generate(args) => generate(&args),
    };
    done.unwrap_or_else(Outcome::from)
}

fn generate(args: &GenerateArgs) -> Result<Outcome, Failure> {
    let written = args.write(Cli::command());
    written
        .map_err(|error| Failure::new(Exit::Failed, format!("cannot write manual pages and completions: {error}")))?;
    Ok(Outcome::default())
}

/// Runs `gossipctl` with the arguments of this process. Returns one of the codes of [`Exit`].
pub(crate) fn gossipctl() -> ExitCode {
    // Answers a Tab key, and ends, if the script of `completions` has started this process.
    CompleteEnv::with_factory(|| without_empty_variables(Cli::command())).complete();
    let command = without_empty_variables(Cli::command());
    if let Some(failure) = external::run(&command) {
        return Outcome::from(failure).finish();
    }
    match command.try_get_matches().and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => match runtime() {
            Ok(runtime) => runtime.block_on(run(cli)).finish(),
            Err(error) => Outcome::from(Failure::new(Exit::Failed, format!("cannot start: {error}"))).finish(),
        },
        Err(error) => {
            if error.use_stderr() {
                report_wrong_options_of_render(&error);
            }
            // Only now: a command that runs should not wait for a search of PATH.
            let command = without_empty_variables(Cli::command());
            let after = external::help(&command) + &Exit::help();
            let template = overview::help_template(&command);
            print_clap_error(
                &command.after_help(after).help_template(template).try_get_matches().err().unwrap_or(error),
            )
        }
    }
}

fn runtime() -> io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()
}

/// A typo in the options of a `render` that keeps running leaves its file out of date, as any other error does.
fn report_wrong_options_of_render(error: &clap::Error) -> Option<()> {
    let all = without_empty_variables(Cli::command()).ignore_errors(true).try_get_matches().ok()?;
    let options = all.subcommand_matches("render")?;
    if std::env::args_os().any(|argument| argument == "--once") {
        return None;
    }
    let socket: &PathBuf = options.get_one("socket").or_else(|| all.get_one("socket"))?;
    let output: PathBuf = options.get_one("output").cloned().unwrap_or_default();
    let text = error.to_string();
    let cause = text.lines().next()?.trim_start_matches("error: ");
    runtime().ok()?.block_on(render::last_error::report(socket, &output, cause));
    Some(())
}

/// Prints help, the version, or a usage error.
fn print_clap_error(error: &clap::Error) -> ExitCode {
    let text = error.render().to_string();
    let short = shorten(text.clone());
    // A write error is ignored: with `| head`, the pipe may be closed.
    let _ = if error.use_stderr() && short != text { io::stderr().write_all(short.as_bytes()) } else { error.print() };
    let words: Vec<_> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    if let Some(hint) = overview::hint(&words).filter(|_| error.kind() == ErrorKind::InvalidSubcommand) {
        let _ = writeln!(io::stderr(), "\nHint: {hint}");
    }
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => ExitCode::from(Exit::Ok.code()),
        _ => ExitCode::from(Exit::Usage.code()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn invalid_arguments_are_usage_errors() {
        let cases: &[(&str, ErrorKind)] = &[
            ("members --filter zone=x", ErrorKind::ValueValidation),
            ("members --filter status=dead", ErrorKind::ValueValidation),
            ("members --format yaml", ErrorKind::InvalidValue),
            ("members -q --format json", ErrorKind::ArgumentConflict),
            ("members -q --wide", ErrorKind::ArgumentConflict),
            ("init --availability away", ErrorKind::InvalidValue),
            ("init --cert-expiry soon", ErrorKind::ValueValidation),
            ("init --cert-expiry 0s", ErrorKind::ValueValidation),
            ("join --token T", ErrorKind::MissingRequiredArgument),
            ("join --token T --token-file F h", ErrorKind::ArgumentConflict),
            ("join-token", ErrorKind::MissingRequiredArgument),
            ("join-token boss", ErrorKind::InvalidValue),
            ("join-token worker --expires 1h", ErrorKind::MissingRequiredArgument),
            ("join-token worker --rotate --max-uses 0", ErrorKind::ValueValidation),
            ("join-token worker --rotate --revoke", ErrorKind::ArgumentConflict),
            ("join-token worker --revoke --max-uses 3", ErrorKind::ArgumentConflict),
            ("join-token worker --revoke --expires 1h", ErrorKind::ArgumentConflict),
            ("join-token worker --revoke --quiet", ErrorKind::ArgumentConflict),
            ("watch --topics weather", ErrorKind::InvalidValue),
            ("watch --since yesterday", ErrorKind::ValueValidation),
            ("watch --filter role=worker", ErrorKind::ValueValidation),
            ("watch --format table", ErrorKind::InvalidValue),
            ("node inspect", ErrorKind::MissingRequiredArgument),
            ("notify ops", ErrorKind::MissingRequiredArgument),
            ("notify --repeat 0s ops -- true", ErrorKind::ValueValidation),
            ("notify a/b -- true", ErrorKind::ValueValidation),
            ("swarm init", ErrorKind::InvalidSubcommand),
        ];
        for (line, expected) in cases {
            let words = std::iter::once("gossipctl").chain(line.split_whitespace());
            let error = Cli::try_parse_from(words).unwrap_err();
            assert_eq!((error.kind(), error.exit_code()), (*expected, i32::from(Exit::Usage.code())), "{line}");
        }
    }

    #[test]
    fn commands_in_the_manual_are_valid() {
        let pages = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/docs")).unwrap();
        let text: String = pages.filter_map(|page| std::fs::read_to_string(page.unwrap().path()).ok()).collect();
        let text = text.replace("\\\n", "");
        let lines = text.lines().filter_map(|line| line.split_once(":~# gossipctl ")).map(|(_, line)| line);
        let mut commands = 0;
        // The services agent has the command `service`.
        for line in lines.filter(|line| !line.starts_with("service ") && !line.contains('\'')) {
            let words = line.split_whitespace().take_while(|word| !["|", "#", "&&"].contains(word));
            let parsed = Cli::try_parse_from(std::iter::once("gossipctl").chain(words));
            assert!(parsed.is_ok(), "gossipctl {line}: {}", parsed.unwrap_err());
            commands += 1;
        }
        assert!(commands > 30);
    }
}
