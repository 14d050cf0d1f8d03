//! `gossipctl join-token`: shows, rotates and revokes join tokens.

use std::fmt::Display;
use std::path::Path;
use std::time::SystemTime;

use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::api::{JoinToken, RotateRequest};
use crate::client::Client;
use crate::options::duration;
use crate::output::{Exit, Failure, Outcome};
use crate::record::{NodeId, Role};

/// Arguments of `join-token`.
#[derive(Debug, Args)]
pub(crate) struct JoinTokenArgs {
    /// Role of the nodes that join with the token. A founder is a manager that needs no other node to start
    #[arg(value_parser = PossibleValuesParser::new(Role::ALL.iter().map(|role| role.word()).chain(["founder"])))]
    role: String,

    /// Replace the token. The old one becomes invalid
    #[arg(long)]
    rotate: bool,

    /// Validity period of the new token, such as 24h [default: unlimited]
    #[arg(long, value_name = "DURATION", requires = "rotate", value_parser = duration)]
    expires: Option<String>,

    /// Maximum number of joins with the new token [default: unlimited]
    #[arg(long, value_name = "N", requires = "rotate", value_parser = clap::value_parser!(u32).range(1..))]
    max_uses: Option<u32>,

    /// Revoke the token without a new one. No node can join with this role until the next --rotate
    #[arg(long, conflicts_with_all = ["rotate", "expires", "max_uses", "quiet"])]
    revoke: bool,

    /// Only display the token
    #[arg(short, long)]
    quiet: bool,
}

/// Runs `join-token`.
pub(crate) async fn run(socket: &Path, args: JoinTokenArgs) -> Result<Outcome, Failure> {
    let role = args.role.parse::<Role>().ok();
    if role.is_none() && (args.rotate || args.revoke) {
        let message = "the founder's token is the key of the CA: only 'gossipctl ca --rotate' replaces it";
        return Err(Failure::new(Exit::Usage, message));
    }
    let client = Client::connect(socket).await?;
    let mut outcome = match role {
        Some(role) => of_role(&client, role, args).await?,
        None => {
            let hints = (!args.quiet).then(|| FOUNDER_SECRET.to_owned()).into_iter().collect();
            Outcome { hints, ..Outcome::data(format!("{}\n", client.founder_token().await?.token)) }
        }
    };
    if client.ca().await.is_ok_and(|ca| ca.change.is_some()) {
        outcome.warnings.push(CA_CHANGES.to_owned());
    }
    Ok(outcome)
}

const CA_CHANGES: &str = "the CA is being changed, and all tokens change with it: run this command again when 'gossipctl ca' shows no change";

/// What the holder of a founder's token has to know.
pub(crate) const FOUNDER_SECRET: &str = "\
The founder's token is the key of the cluster's CA, and only 'gossipctl ca --rotate' revokes it. Give it to managers as
a file from a secret store: all programs of a machine can read its user data, containers too.";

async fn of_role(client: &Client, role: Role, args: JoinTokenArgs) -> Result<Outcome, Failure> {
    let JoinTokenArgs { role: _, rotate, expires, max_uses, revoke, quiet } = args;
    let answer = if rotate || revoke {
        client.rotate_token(role, &RotateRequest { expires, max_uses, revoke }).await?
    } else {
        client.join_token(role).await?
    };
    if let Some(message) = unusable_token(&answer, SystemTime::now()).filter(|_| !rotate && !revoke) {
        return Err(Failure::new(Exit::Failed, message));
    }
    let mut hints = Vec::new();
    let out = match &answer.token {
        _ if revoke => revoked(role),
        Some(token) if quiet => format!("{token}\n"),
        Some(token) => {
            hints.push(SECRET_TOKEN.to_owned());
            token_text(&answer, token, rotate)
        }
        None => {
            let message = format!(
                "the {role} join token was revoked; create a new one with 'gossipctl join-token {role} --rotate'"
            );
            return Err(Failure::new(Exit::Failed, message));
        }
    };
    let warnings = unconfirmed_managers(&answer.unconfirmed).into_iter().collect();
    Ok(Outcome { out, hints, warnings, ..Outcome::default() })
}

/// The hint for those who run [`join_command`].
pub(crate) const SECRET_TOKEN: &str =
    "All users of a machine see the token in its process list; GOSSIPD_JOIN_TOKEN or --token-file avoid that.";

/// How to join with a token. Scripts run the only line that has the command.
pub(crate) fn join_command(role: Role, token: &str, remote: &impl Display) -> String {
    format!(
        "To add a {role} to this cluster, run the following command:\n\n    gossipctl join --token {token} {remote}\n\n"
    )
}

/// Output of `join-token` for a valid token.
fn token_text(answer: &JoinToken, token: &str, rotated: bool) -> String {
    let role = answer.role;
    let mut out = String::new();
    if rotated {
        out.push_str(&format!("Successfully rotated {role} join token.\n\n"));
    }
    out.push_str(&join_command(role, token, &answer.remote));
    let until = answer.expires_at.as_ref().map(|end| format!("until {end}"));
    let joins = answer.uses_left.map(|left| format!("for {left} more {}", if left == 1 { "join" } else { "joins" }));
    let limits: Vec<String> = until.into_iter().chain(joins).collect();
    if !limits.is_empty() {
        out.push_str(&format!("This token is valid {}.\n\n", limits.join(" and ")));
    }
    out
}

/// Why a token cannot be used. `None` if it can.
fn unusable_token(answer: &JoinToken, now: SystemTime) -> Option<String> {
    let role = answer.role;
    let end = answer.expires_at.as_ref().filter(|end| humantime::parse_rfc3339(end).is_ok_and(|end| end <= now));
    let problem = match (end, answer.uses_left) {
        (Some(end), _) => format!("expired at {end}"),
        (None, Some(0)) => "has no joins left".to_owned(),
        (None, _) => return None,
    };
    Some(format!("the {role} join token {problem}; create a new one with 'gossipctl join-token {role} --rotate'"))
}

/// Output of `join-token --revoke`.
fn revoked(role: Role) -> String {
    format!(
        "Revoked the {role} join token. To let nodes join as a {role} again, \
         run 'gossipctl join-token {role} --rotate'.\n"
    )
}

/// Warning about managers that may still accept the old token.
fn unconfirmed_managers(managers: &[NodeId]) -> Option<String> {
    if managers.is_empty() {
        return None;
    }
    let names: Vec<String> = managers.iter().map(NodeId::to_string).collect();
    Some(format!(
        "these managers have not confirmed the rotation yet and may still accept the old token: {}",
        names.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{answers, gossipctl};

    fn token() -> JoinToken {
        JoinToken {
            role: Role::Worker,
            token: Some("GDTKN-1-digest-secret".into()),
            expires_at: None,
            uses_left: None,
            remote: "10.130.27.207:7946".parse().unwrap(),
            unconfirmed: Vec::new(),
        }
    }

    #[tokio::test]
    async fn join_token_is_shown_rotated_and_revoked() {
        let plain = answers(&token());
        insta::assert_snapshot!(gossipctl(&plain, "join-token worker").await.out, @"
        To add a worker to this cluster, run the following command:

            gossipctl join --token GDTKN-1-digest-secret 10.130.27.207:7946
        ");
        assert_eq!(gossipctl(&plain, "join-token worker -q").await, Outcome::data("GDTKN-1-digest-secret\n"));

        let limited = answers(&JoinToken {
            expires_at: Some("9999-03-13T14:11:26Z".into()),
            uses_left: Some(3),
            unconfirmed: vec!["cywjboq8e8pk1buntrulod9fu".parse().unwrap()],
            ..token()
        });
        let outcome = gossipctl(&limited, "join-token worker --rotate --expires 24h --max-uses 3").await;
        insta::assert_snapshot!(outcome.out, @"
        Successfully rotated worker join token.

        To add a worker to this cluster, run the following command:

            gossipctl join --token GDTKN-1-digest-secret 10.130.27.207:7946

        This token is valid until 9999-03-13T14:11:26Z and for 3 more joins.
        ");
        insta::assert_snapshot!(outcome.err(), @"Warning: these managers have not confirmed the rotation yet and may still accept the old token: cywjboq8e8pk1buntrulod9fu");

        let none = answers(&JoinToken { token: None, ..token() });
        insta::assert_snapshot!(gossipctl(&none, "join-token worker --revoke").await.out, @"Revoked the worker join token. To let nodes join as a worker again, run 'gossipctl join-token worker --rotate'.");
        let refused = gossipctl(&none, "join-token worker -q").await;
        assert_eq!((refused.out.as_str(), refused.exit()), ("", Exit::Failed));
    }

    #[tokio::test]
    async fn join_command_is_the_only_line_that_scripts_find() {
        let outcome = gossipctl(&answers(&token()), "join-token worker").await;
        assert_eq!((outcome.hints.as_slice(), outcome.err().as_str()), (&[SECRET_TOKEN.to_owned()][..], ""));
        let found: Vec<_> = outcome.out.lines().filter(|line| line.contains("gossipctl join")).collect();
        assert_eq!(found, ["    gossipctl join --token GDTKN-1-digest-secret 10.130.27.207:7946"]);
    }

    #[tokio::test]
    async fn unusable_join_token_is_an_error() {
        let expired = JoinToken { expires_at: Some("2026-03-13T14:11:26.5Z".into()), ..token() };
        let used_up = JoinToken { uses_left: Some(0), ..token() };
        let errors = [
            "Error: the worker join token expired at 2026-03-13T14:11:26.5Z; \
             create a new one with 'gossipctl join-token worker --rotate'\n",
            "Error: the worker join token has no joins left; \
             create a new one with 'gossipctl join-token worker --rotate'\n",
        ];
        for (unusable, expected) in [expired, used_up].iter().zip(errors) {
            for line in ["join-token worker", "join-token -q worker"] {
                let outcome = gossipctl(&answers(unusable), line).await;
                assert_eq!((outcome.out.as_str(), outcome.exit()), ("", Exit::Failed), "{line}");
                assert_eq!(outcome.err(), expected, "{line}");
            }
        }
        let once = answers(&JoinToken { uses_left: Some(1), ..token() });
        let outcome = gossipctl(&once, "join-token worker").await;
        assert!(outcome.out.contains("\nThis token is valid for 1 more join.\n"), "{outcome:?}");
    }
}
