//! The errors of tasks are in their records, in findings and in alerts, which users with read access see. But the Docker Engine quotes what
//! it has refused, such as the options of a volume with their password.

use std::cmp::Reverse;

use gossipd_core::reserved::hidden::{HIDDEN, hide_values};
use serde_json::Value;

use super::json::{field, list, path, text};

/// Shorter texts would also be found in the words of the engine.
const SECRET_CHARS_MIN: usize = 4;

/// An error without the values that a spec hides from readers. The name of the program stays, as the most frequent error is about it.
pub(crate) fn public_error(error: &str, spec: &Value) -> String {
    let hidden = hide_values(&mut spec.clone());
    // The engine changes some options of a mount, and so does not quote them as a whole.
    let options = hidden.iter().flat_map(|text| text.split(',')).filter(|option| option.contains('='));
    let mut secrets: Vec<_> = hidden.iter().map(String::as_str).chain(options).collect();

    let container = path(spec, "TaskTemplate.ContainerSpec");
    let program = ["Command", "Args"].into_iter().find_map(|name| list(field(container, name)).first()).map(text);
    secrets.retain(|secret| Some(*secret) != program);
    secrets.extend(program.and_then(|program| Some(program.split_once(' ')?.1)));

    secrets.retain(|secret| secret.len() >= SECRET_CHARS_MIN);
    secrets.sort_by_key(|secret| Reverse(secret.len()));
    let mut public = error.to_owned();
    for secret in secrets {
        let quoted = secret.replace('\\', "\\\\").replace('"', "\\\"");
        public = hide_word(&hide_word(&public, secret), &quoted);
    }
    public
}

/// Leaves parts of longer words alone: the argument `serve` is not in "server".
fn hide_word(error: &str, secret: &str) -> String {
    let mut public = String::new();
    let mut rest = error;
    while let Some((before, after)) = rest.split_once(secret) {
        let is_part = before.ends_with(char::is_alphanumeric) || after.starts_with(char::is_alphanumeric);
        public.extend([before, if is_part { secret } else { HIDDEN }]);
        rest = after;
    }
    public + rest
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn error_keeps_its_cause_and_loses_the_values_of_its_spec() {
        let options = json!({ "type": "cifs", "device": "//nas/horse", "o": "addr=nas,ro,password=staple" });
        let mounts = json!([{ "Type": "volume", "VolumeOptions": { "DriverConfig": { "Options": options } } }]);
        for (container, error, expected) in [
            (
                json!({ "Mounts": mounts }),
                "mount //nas/horse:/data, data: addr=10.0.0.5,password=staple: permission denied",
                "mount (hidden):/data, data: addr=10.0.0.5,(hidden): permission denied",
            ),
            (
                json!({ "Args": ["psql -W \"horse\""] }),
                r#"exec: "psql -W \"horse\"": not found"#,
                r#"exec: "psql (hidden)": not found"#,
            ),
            (json!({ "Args": ["/missing", "serve"] }), r#"server: exec: "/missing""#, r#"server: exec: "/missing""#),
            (
                json!({ "Env": ["=horse"] }),
                "invalid environment variable: =horse",
                "invalid environment variable: (hidden)",
            ),
        ] {
            assert_eq!(public_error(error, &json!({ "TaskTemplate": { "ContainerSpec": container } })), expected);
        }
    }
}
