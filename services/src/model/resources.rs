//! What a machine has, and what a task reserves.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Amounts of generic resources, such as GPUs, by kind.
pub(crate) type Amounts = BTreeMap<String, u64>;
/// Generic resources that have names, by kind.
pub(crate) type Units = BTreeMap<String, Vec<String>>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Resources {
    pub(crate) nano_cpus: u64,
    pub(crate) memory_bytes: u64,
    #[serde(default, skip_serializing_if = "Amounts::is_empty")]
    pub(crate) generic: Amounts,
}

impl Resources {
    pub(crate) fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// What is left beside tasks that reserve so much.
    pub(crate) fn without<'a>(mut self, reserved: impl Iterator<Item = &'a Self>) -> Self {
        for one in reserved {
            self.nano_cpus = self.nano_cpus.saturating_sub(one.nano_cpus);
            self.memory_bytes = self.memory_bytes.saturating_sub(one.memory_bytes);
            for (kind, left) in &mut self.generic {
                *left = left.saturating_sub(one.generic.get(kind).copied().unwrap_or(0));
            }
        }
        self
    }

    /// Whether this much is there for a task that reserves `wanted`.
    pub(crate) fn have(&self, wanted: &Self) -> bool {
        let has_kind = |(kind, amount): (&String, &u64)| self.generic.get(kind).is_some_and(|left| left >= amount);
        self.nano_cpus >= wanted.nano_cpus
            && self.memory_bytes >= wanted.memory_bytes
            && wanted.generic.iter().all(has_kind)
    }
}

/// The `node-generic-resources` of a Docker Engine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Offer {
    /// Of all kinds.
    pub(crate) amounts: Amounts,
    pub(crate) units: Units,
}

impl Offer {
    /// Chooses the units for a task. `taken`: those of the other tasks.
    ///
    /// # Errors
    /// The kind of which too few units are free.
    pub(crate) fn assign(&self, wanted: &Amounts, taken: &[&Units]) -> Result<Units, String> {
        let choose = |(kind, amount): (&String, &u64)| {
            let is_free =
                |unit: &&String| !taken.iter().filter_map(|units| units.get(kind)).any(|all| all.contains(unit));
            let free = self.units.get(kind)?.iter().filter(is_free);
            let chosen: Vec<_> = free.take(usize::try_from(*amount).unwrap_or(usize::MAX)).cloned().collect();
            Some(if chosen.len() as u64 == *amount { Ok((kind.clone(), chosen)) } else { Err(kind.clone()) })
        };
        match wanted.keys().find(|kind| !self.amounts.contains_key(*kind)) {
            Some(kind) => Err(kind.clone()),
            None => wanted.iter().filter_map(choose).collect(),
        }
    }
}

/// The variables that tell a task its generic resources, as in a Swarm: `DOCKER_RESOURCE_GPU=a,b`, or an amount.
pub(crate) fn variables(reserved: &Amounts, units: &Units) -> Vec<String> {
    let variable = |(kind, amount): (&String, &u64)| {
        let value = units.get(kind).map_or_else(|| amount.to_string(), |units| units.join(","));
        format!("DOCKER_RESOURCE_{}={value}", kind.to_uppercase())
    };
    reserved.iter().map(variable).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_belongs_to_one_task_and_an_amount_is_only_counted() {
        let amounts = |gpus| Amounts::from([("gpu".to_owned(), gpus), ("ssd".to_owned(), 1)]);
        let gpus = |names: &[&str]| Units::from([("gpu".to_owned(), names.iter().map(ToString::to_string).collect())]);
        let offer = Offer { amounts: amounts(3), units: gpus(&["a", "b", "c"]) };
        assert_eq!(offer.assign(&amounts(2), &[&gpus(&["b"])]), Ok(gpus(&["a", "c"])));
        assert_eq!(offer.assign(&amounts(2), &[&gpus(&["b"]), &gpus(&["c"])]), Err("gpu".to_owned()));
        assert_eq!(Offer::default().assign(&amounts(1), &[]), Err("gpu".to_owned()));
        assert_eq!(variables(&amounts(2), &gpus(&["a", "c"])), ["DOCKER_RESOURCE_GPU=a,c", "DOCKER_RESOURCE_SSD=1"]);
    }
}
