//! The words by which programs know an error of Docker. They come before gossipd's own text.

use gossipd::api::ProblemCause;
use gossipd::client::ClientError;

use super::refusal::{Refusal, refuse};

const fn phrase(cause: ProblemCause) -> Option<&'static str> {
    Some(match cause {
        ProblemCause::TokenMissing | ProblemCause::TokenUnknown => {
            "A valid join token is necessary to join this cluster"
        }
        ProblemCause::TokenMalformed => "invalid join token",
        ProblemCause::OtherCluster => "remote CA does not match fingerprint",
        ProblemCause::AddressInUse => "bind: address already in use",
        ProblemCause::AddressUnspecified => "advertise address must be a non-zero IP address or network interface",
        ProblemCause::Locked => "Swarm is encrypted and locked. Please unlock it first",
        ProblemCause::NotLocked => "swarm is not locked",
        ProblemCause::WrongKey => "swarm could not be unlocked: invalid key provided",
        _ => return None,
    })
}

/// The daemon's refusal of `init`, `join`, `leave` or `unlock`.
pub(super) fn in_dockers_words(error: ClientError) -> Refusal {
    if let ClientError::Problem(problem) = &error
        && let Some(phrase) = problem.cause.and_then(phrase)
    {
        return refuse(problem.status, format!("{phrase}: {problem}"));
    }
    error.into()
}

#[cfg(test)]
mod tests {
    use gossipd::api::ProblemKind;

    use super::*;

    #[test]
    fn cause_decides_the_phrase_whatever_the_text_says() {
        let told = |text, cause| in_dockers_words(ProblemKind::Conflict.problem(text).with_cause(cause).into()).message;
        assert_eq!(told("any words", Some(ProblemCause::NotLocked)), "swarm is not locked: any words");
        assert_eq!(told("this node is not locked", None), "this node is not locked");
    }
}
