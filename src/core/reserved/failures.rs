//! Why an endpoint is unhealthy: a text for people, and a word for programs. Both labels are written together.

use std::collections::BTreeMap;

use super::names::{CHECK_FAILURE_LABEL, SILENCE_LABEL};

type Labels = BTreeMap<String, String>;

/// No server listens on a watched port: the value of [`SILENCE_LABEL`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Silence {
    /// The port has lost its server.
    Lost,
    /// Its server is expected to start.
    Starting,
}

impl Silence {
    const fn word(self) -> &'static str {
        match self {
            Self::Lost => "lost",
            Self::Starting => "starting",
        }
    }

    /// `None`: the watch has not taken this endpoint out.
    pub fn of(labels: &Labels) -> Option<Self> {
        let word = labels.get(SILENCE_LABEL)?;
        [Self::Lost, Self::Starting].into_iter().find(|known| known.word() == word)
    }
}

/// Why an endpoint is unhealthy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// For people.
    pub reason: String,
    /// `None`: a check or a program has reported the failure.
    pub silence: Option<Silence>,
}

impl Failure {
    /// The failure that a check or a program has reported.
    pub const fn reported(reason: String) -> Self {
        Self { reason, silence: None }
    }

    /// The failure in the labels of an endpoint.
    pub fn of(labels: &Labels) -> Option<Self> {
        Some(Self { reason: labels.get(CHECK_FAILURE_LABEL)?.clone(), silence: Silence::of(labels) })
    }

    /// Whether a label is one of a failure.
    pub fn is_label(key: &str) -> bool {
        [CHECK_FAILURE_LABEL, SILENCE_LABEL].contains(&key)
    }

    /// Its labels, as keys and values.
    pub fn labels(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let silence = self.silence.map(|silence| (SILENCE_LABEL, silence.word()));
        [(CHECK_FAILURE_LABEL, self.reason.as_str())].into_iter().chain(silence)
    }

    /// Replaces the failure in the labels of an endpoint, or removes it.
    pub fn set(labels: &mut Labels, failure: Option<&Self>) {
        labels.remove(CHECK_FAILURE_LABEL);
        labels.remove(SILENCE_LABEL);
        labels
            .extend(failure.into_iter().flat_map(Self::labels).map(|(key, value)| (key.to_owned(), value.to_owned())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_replaces_both_labels_of_the_one_before() {
        let mut labels = Labels::new();
        for silence in [Some(Silence::Starting), Some(Silence::Lost), None, Some(Silence::Lost)] {
            let failure = Failure { reason: "any words".to_owned(), silence };
            Failure::set(&mut labels, Some(&failure));
            assert_eq!(Failure::of(&labels), Some(failure));
        }

        Failure::set(&mut labels, None);
        assert_eq!(labels, Labels::new());
    }
}
