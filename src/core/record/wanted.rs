//! The one rule for the name `TAG.SERVICE` in commands and routes that read a service.

use std::collections::BTreeMap;

use super::near::tags;

/// The endpoints that a reader means with `SERVICE` or `TAG.SERVICE`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wanted<'a> {
    /// Their service.
    pub service: &'a str,
    /// Their tag, in any case. `None`: all endpoints of the service.
    pub tag: Option<&'a str>,
}

impl<'a> Wanted<'a> {
    /// What a name means. A service with that very name comes first. `is_service`: an endpoint has this service, in any state.
    pub fn of(name: &'a str, is_service: impl FnOnce(&str) -> bool) -> Self {
        Self::as_tag(name).filter(|_| !is_service(name)).unwrap_or(Self { service: name, tag: None })
    }

    /// What a name means while no service has it.
    pub fn as_tag(name: &'a str) -> Option<Self> {
        let (tag, service) = name.split_once('.')?;
        Some(Self { service, tag: Some(tag) })
    }

    /// Whether an endpoint of `service` with these labels is meant.
    pub fn includes(self, service: &str, labels: &BTreeMap<String, String>) -> bool {
        service == self.service && self.tag.is_none_or(|tag| has_tag(labels, tag))
    }
}

/// Whether an endpoint with these labels has a tag. As in DNS, the case does not matter.
pub fn has_tag(labels: &BTreeMap<String, String>, tag: &str) -> bool {
    tags(labels).any(|own| own.eq_ignore_ascii_case(tag))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_with_a_dot_means_a_tag_unless_a_service_has_it() {
        let labels = [(crate::record::near::TAGS_LABEL.to_owned(), "Primary,eu".to_owned())].into();
        for (name, services, expected) in [
            ("pg", &["pg"][..], &["pg"][..]),
            ("primary.pg", &["pg", "web"], &["pg"]),
            ("EU.pg", &["pg"], &["pg"]),
            ("replica.pg", &["pg"], &[]),
            ("primary.pg", &["pg", "primary.pg"], &["primary.pg"]),
            ("primary.pg.v2", &["pg", "pg.v2", "v2"], &["pg.v2"]),
            (".pg", &["pg"], &[]),
            ("primary.", &["pg"], &[]),
        ] {
            let wanted = Wanted::of(name, |name| services.contains(&name));
            let found = services.iter().copied().filter(|service| wanted.includes(service, &labels));
            assert_eq!(Vec::from_iter(found), expected, "{name}");
        }
    }
}
