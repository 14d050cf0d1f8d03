//! What `ask` and `answer` send each other through a call: one line of JSON each way. Later versions may add fields.

use serde::{Deserialize, Serialize};

use crate::api::ANSWER_TASK_PREFIX;

pub(crate) const INPUT_BYTES_MAX: u64 = 64 * 1024;
/// Of standard output, and of standard error.
pub(crate) const OUTPUT_BYTES_MAX: u64 = 1024 * 1024;
/// JSON needs up to six bytes for each byte.
pub(crate) const LINE_BYTES_MAX: u64 = 13 * OUTPUT_BYTES_MAX;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Question {
    pub(crate) input: Vec<u8>,
    pub(crate) timeout_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Verdict {
    Ok,
    Failed,
    /// The command has not run.
    NotAsked,
    /// The command may have run, in whole or in part.
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Reply {
    pub(crate) result: Verdict,
    pub(crate) exit_code: Option<i32>,
    /// Why there is no exit code.
    pub(crate) reason: Option<String>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    /// The command has printed more.
    pub(crate) cut: bool,
}

impl Reply {
    pub(crate) fn without_output(result: Verdict, reason: impl ToString) -> Self {
        let (exit_code, stdout, stderr, cut) = Default::default();
        Self { result, exit_code, reason: Some(reason.to_string()), stdout, stderr, cut }
    }
}

/// The task of the endpoint that offers a name.
pub(crate) fn task(name: &str) -> String {
    format!("{ANSWER_TASK_PREFIX}{name}")
}

/// Checks a name. It is part of a file name.
pub(crate) fn name(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=32).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_valid.then(|| text.to_owned()).ok_or("expected up to 32 letters, digits, '-' and '_'")
}
