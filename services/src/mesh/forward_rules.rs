//! The places of the agent's rules in the chain `FORWARD` of `iptables` (pure).
//!
//! | order | rules |
//! |---|---|
//! | 1 | the agent accepts packets between tasks, and those that another node has accepted. In a Docker Swarm, they pass no rule of the host |
//! | 2 | Docker's jump to `DOCKER-USER`: that chain belongs to the operator |
//! | 3 | the agent accepts connections to published ports |
//! | 4 | Docker's own chains, which would drop these connections |
//!
//! Docker moves its jump to the top whenever it creates a network. After `iptables -F` there is no jump, and any place is right.

/// Docker's rule that sends all packets to the chain of the operator.
const JUMP: &str = "-j DOCKER-USER";
/// What the jumps to Docker's other chains begin with.
const DOCKER: &str = "-j DOCKER";

/// The rules of the agent, as `iptables-save` prints them.
#[derive(Debug)]
pub(super) struct ForwardRules {
    /// Before the rules of the operator.
    pub(super) ahead: Vec<String>,
    /// After them.
    pub(super) behind: Vec<String>,
}

impl ForwardRules {
    /// Whether a chain has all these rules in their places, and no other rule of the agent.
    fn are_placed(&self, chain: &[&str], is_own: impl Fn(&str) -> bool) -> bool {
        let has = |part: &[&str], wanted: &[String]| wanted.iter().all(|rule| part.contains(&rule.as_str()));
        let (ahead, behind) = match chain.iter().position(|rule| *rule == JUMP) {
            Some(jump) => {
                let (ahead, rest) = chain.split_at(jump);
                let mut parts = rest.split(|rule| rule.starts_with(DOCKER) && *rule != JUMP);
                (ahead, parts.next().unwrap_or_default())
            }
            None => (chain, chain),
        };
        let count = chain.iter().filter(|rule| is_own(rule)).count();
        count == self.ahead.len() + self.behind.len() && has(ahead, &self.ahead) && has(behind, &self.behind)
    }

    /// The lines for `iptables-restore` that put these rules into a chain, instead of the agent's present rules. They delete no rule by its
    /// number: another program may change the chain meanwhile.
    pub(super) fn change(&self, chain: &[&str], is_own: impl Fn(&str) -> bool) -> Vec<String> {
        if self.are_placed(chain, &is_own) {
            return Vec::new();
        }
        let (own, others): (Vec<&str>, Vec<&str>) = chain.iter().partition(|rule| is_own(rule));
        let jump = others.iter().position(|rule| *rule == JUMP);
        // The number of the first rule of each group. The later group is inserted first.
        let groups = [(jump.map_or(1, |at| at + 2), &self.behind), (jump.map_or(1, |at| at + 1), &self.ahead)];
        let new = groups
            .into_iter()
            .flat_map(|(number, rules)| rules.iter().rev().map(move |rule| format!("-I FORWARD {number} {rule}")));
        own.iter().map(|rule| format!("-D FORWARD {rule}")).chain(new).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    /// The chain after the change. A second change is empty.
    fn changed(before: &str) -> String {
        let wanted = ForwardRules { ahead: vec!["own-1".into(), "own-2".into()], behind: vec!["own-3".into()] };
        let change = |chain: &[&str]| wanted.change(chain, |rule| rule.starts_with("own"));
        let mut chain: Vec<_> = before.split(", ").filter(|rule| !rule.is_empty()).collect();
        let lines = change(&chain);
        for line in &lines {
            if let Some(rule) = line.strip_prefix("-D FORWARD ") {
                chain.remove(chain.iter().position(|other| *other == rule).unwrap());
            } else {
                let (number, rule) = line.strip_prefix("-I FORWARD ").unwrap().split_once(' ').unwrap();
                chain.insert(number.parse::<usize>().unwrap() - 1, rule);
            }
        }
        assert_eq!(change(&chain), [""; 0], "{chain:?}");
        chain.join(", ")
    }

    #[test]
    fn rules_stand_around_the_chain_of_the_operator_from_any_state() {
        for before in [
            "-j DOCKER-USER, -j DOCKER-FORWARD",
            "-j DOCKER-USER, own-1, own-2, own-3, -j DOCKER-FORWARD",
            "own-1, own-2, own-3, -j DOCKER-USER, -j DOCKER-FORWARD",
            "own-1, own-2, -j DOCKER-USER, -j DOCKER-FORWARD, own-3",
            "own-2, -j DOCKER-USER, own-3, -j DOCKER-FORWARD",
            "own-3, own-1, own-2, -j DOCKER-USER, own-3, -j DOCKER-FORWARD",
            "own-1, own-2, own-old, -j DOCKER-USER, own-3, -j DOCKER-FORWARD",
        ] {
            assert_eq!(changed(before), "own-1, own-2, -j DOCKER-USER, own-3, -j DOCKER-FORWARD", "{before}");
        }
    }

    #[test]
    fn rules_that_the_operator_has_put_first_stay_first() {
        assert_eq!(changed("-j ban, -j DOCKER-USER"), "-j ban, own-1, own-2, -j DOCKER-USER, own-3");
        for kept in ["own-1, own-2, -j DOCKER-USER, -j ban, own-3, -j DOCKER-FORWARD", "-j ban, own-1, own-2, own-3"] {
            assert_eq!(changed(kept), kept);
        }
    }

    #[test]
    fn without_docker_rules_precede_those_of_a_firewall() {
        assert_eq!(changed(""), "own-1, own-2, own-3");
        assert_eq!(changed("-j ufw-before-forward"), "own-1, own-2, own-3, -j ufw-before-forward");
    }
}
