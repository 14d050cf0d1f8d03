//! Walks all fields of Docker's requests, as the crate `bollard-stubs` has them: each one changes something, or is refused.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

use bollard_stubs::models;
use gossipd::api::Member;
use gossipd::record::NodeId;
use serde::de::value::{Error, StrDeserializer};
use serde::de::{Deserialize, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::json;

use super::*;
use crate::docker_api::nodes::init_request;
use crate::engine::request;
use crate::model::document::Spec as _;
use crate::model::protocol::Rules;
use crate::model::service::ServiceSpec;
use crate::model::stored;
use crate::model::template::Expanded;
use crate::planner::service::{Version, planned_service};

/// Writes a value into every field of a type that is read from it.
struct Fill<'a>(&'a mut Value);

impl<'a> Fill<'a> {
    fn number<T>(self, visit: impl FnOnce(u32) -> T) -> T {
        *self.0 = 7.into();
        visit(7)
    }
}

impl<'de> Deserializer<'de> for Fill<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        *self.0 = "text".into();
        visitor.visit_str("text")
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        *self.0 = true.into();
        visitor.visit_bool(true)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.number(|number| visitor.visit_i64(number.into()))
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.number(|number| visitor.visit_u64(number.into()))
    }

    fn deserialize_u32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.number(|number| visitor.visit_u32(number))
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        *self.0 = 0.5.into();
        visitor.visit_f64(0.5)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        *self.0 = json!([null]);
        visitor.visit_seq(Element(self.0.get_mut(0)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        *self.0 = json!({});
        visitor.visit_map(Fields { names: &["key"], out: self.0 })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        *self.0 = json!({});
        visitor.visit_map(Fields { names, out: self.0 })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let last = *variants.last().unwrap();
        *self.0 = last.into();
        visitor.visit_enum(Variant(last))
    }

    forward_to_deserialize_any! {
        i8 i16 i32 u8 u16 f32 char str string bytes byte_buf unit_struct newtype_struct tuple tuple_struct identifier ignored_any
    }
}

struct Element<'a>(Option<&'a mut Value>);

impl<'de> SeqAccess<'de> for Element<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        self.0.take().map(|out| seed.deserialize(Fill(out))).transpose()
    }
}

struct Fields<'a> {
    names: &'a [&'static str],
    out: &'a mut Value,
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        self.names.first().map(|name| seed.deserialize(Key(name))).transpose()
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        let (name, rest) = self.names.split_first().unwrap();
        self.names = rest;
        seed.deserialize(Fill(self.out.as_object_mut().unwrap().entry(*name).or_insert(Value::Null)))
    }
}

/// Some maps of these types have `()` as keys.
struct Key(&'static str);

impl<'de> Deserializer<'de> for Key {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        StrDeserializer::new(self.0).deserialize_any(visitor)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit_struct newtype_struct seq tuple tuple_struct
        map struct enum identifier ignored_any
    }
}

struct Variant(&'static str);

impl<'de> EnumAccess<'de> for Variant {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self), Error> {
        Ok((seed.deserialize(StrDeserializer::new(self.0))?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, _: T) -> Result<T::Value, Error> {
        panic!("{} has a value", self.0)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, _: V) -> Result<V::Value, Error> {
        panic!("{} has values", self.0)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &'static [&'static str], _: V) -> Result<V::Value, Error> {
        panic!("{} has fields", self.0)
    }
}

/// A request in which every field says something.
fn full<'de, T: Deserialize<'de>>() -> Value {
    let mut value = Value::Null;
    T::deserialize(Fill(&mut value)).unwrap_or_else(|error| panic!("{error}"));
    value
}

/// JSON pointers to all values that are no lists or objects.
fn leaves(value: &Value, at: &str) -> Vec<String> {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            fields.iter().flat_map(|(key, value)| leaves(value, &format!("{at}/{key}"))).collect()
        }
        Value::Array(values) if !values.is_empty() => {
            values.iter().enumerate().flat_map(|(n, value)| leaves(value, &format!("{at}/{n}"))).collect()
        }
        _ => vec![at.to_owned()],
    }
}

/// The value without one leaf, and without the lists and objects that are empty then.
fn without(value: &Value, leaf: &str) -> Value {
    let mut value = value.clone();
    let Some((parent, key)) = leaf.rsplit_once('/') else { return value };
    let is_empty = match value.pointer_mut(parent) {
        Some(Value::Object(fields)) => fields.remove(key).is_some() && fields.is_empty(),
        Some(Value::Array(values)) => {
            values.clear();
            true
        }
        _ => false,
    };
    if is_empty { without(&value, parent) } else { value }
}

fn member(n: u8, hostname: &str, (os, arch): (&str, &str)) -> Member {
    serde_json::from_value(
        json!({ "id": NodeId::from_bytes([n; 16]), "address": "10.130.0.1:7946", "status": "ready", "since": "",
        "incarnation": 0, "self": false, "generation": 0, "labels": {}, "degraded": [], "hostname": hostname,
        "platform": { "os": os, "arch": arch }, "services_agent": 2, "daemon_labels": { "zone": n.to_string() } }),
    )
    .unwrap()
}

/// All that the scheduler and the name server read of a spec.
fn effects(content: &Value) -> String {
    let spec = ServiceSpec::parse(content);
    let members = [
        member(1, "swarm1", ("linux", "x86_64")),
        member(2, "swarm2", ("linux", "x86_64")),
        member(3, "swarm1", ("linux", "aarch64")),
        member(4, "swarm1", ("plan9", "x86_64")),
    ];
    let planned = [false, true].map(|is_rollback| {
        let version = Version { number: 1, is_rollback, rules: Rules::V3 };
        (planned_service("s1", version, &spec, members.iter()), spec.starts_first(is_rollback))
    });
    let networks = (Vec::from_iter(spec.membership.networks()), Vec::from_iter(spec.membership.aliases()));
    let container =
        request::body(&Expanded { content: content.clone(), spec: spec.clone() }, "gossipd", &[], &[].into());
    let ServiceSpec { configs, secrets, ports, stable_run_ms, .. } = &spec;
    format!(
        "{planned:?} {networks:?} {configs:?} {secrets:?} {:?} {container} {ports:?} {stable_run_ms:?}",
        spec.membership.name_servers
    )
}

#[test]
fn every_field_of_a_service_has_an_effect_or_is_refused() {
    let mut spec = full::<models::ServiceSpec>();
    for (at, value) in [
        ("/TaskTemplate/ContainerSpec/Hosts/0", json!("10.0.0.1 db")),
        ("/TaskTemplate/ContainerSpec/Mounts/0/Type", json!("bind")),
        ("/TaskTemplate/ContainerSpec/StopGracePeriod", json!(30_000_000_000_u64)),
        ("/TaskTemplate/ContainerSpec/DNSConfig/Nameservers/0", json!("10.0.0.1")),
        ("/TaskTemplate/ContainerSpec/Secrets/0/File/UID", json!("7")),
        ("/TaskTemplate/ContainerSpec/Secrets/0/File/GID", json!("7")),
        ("/TaskTemplate/ContainerSpec/Configs/0/File/UID", json!("7")),
        ("/TaskTemplate/ContainerSpec/Configs/0/File/GID", json!("7")),
        ("/TaskTemplate/Placement/Constraints/0", json!("node.hostname==swarm1")),
        ("/TaskTemplate/Placement/Preferences/0/Spread/SpreadDescriptor", json!("engine.labels.zone")),
        ("/TaskTemplate/Placement/Platforms/0", json!({ "Architecture": "x86_64", "OS": "linux" })),
        ("/TaskTemplate/RestartPolicy/Condition", json!("none")),
        ("/TaskTemplate/RestartPolicy/Delay", json!(7_000_000_000_u64)),
        ("/TaskTemplate/RestartPolicy/Window", json!(7_000_000_000_u64)),
        ("/UpdateConfig/Delay", json!(9_000_000_000_u64)),
        ("/UpdateConfig/Monitor", json!(8_000_000_000_u64)),
        ("/UpdateConfig/Order", json!("start-first")),
        ("/RollbackConfig/FailureAction", json!("continue")),
        ("/RollbackConfig/Delay", json!(9_000_000_000_u64)),
        ("/RollbackConfig/Monitor", json!(8_000_000_000_u64)),
        ("/RollbackConfig/Order", json!("start-first")),
        ("/EndpointSpec/Mode", json!("vip")),
        ("/EndpointSpec/Ports/0/Protocol", json!("udp")),
    ] {
        *spec.pointer_mut(at).unwrap_or_else(|| panic!("{at}")) = value;
    }
    let all = leaves(&spec, "");
    assert!(all.len() > 100, "{all:?}");
    // What the type does not know would be ignored.
    assert_eq!(stored::service(&spec).1.unknown, BTreeSet::new());
    let mut refused = Vec::new();
    for leaf in &all {
        // The field alone.
        let others = all.iter().rev().filter(|other| *other != leaf);
        let alone = others.fold(spec.clone(), |spec, other| without(&spec, other));
        if let Err(message) = check_supported(&alone).and_then(|()| check_service(&alone, &Value::Null)) {
            assert!(message.contains(": ") && message.len() > 30, "{message}");
            refused.push(leaf);
        }
    }
    let spec = refused.iter().rev().fold(spec, |spec, leaf| without(&spec, leaf));
    // What clients show, or what only says that tasks have to be replaced.
    let shown = [
        "/Name",
        "/Labels/key",
        "/TaskTemplate/ForceUpdate",
        "/TaskTemplate/ContainerSpec/Configs/0/ConfigName",
        "/TaskTemplate/ContainerSpec/Secrets/0/SecretName",
        "/EndpointSpec/Mode",
        "/EndpointSpec/Ports/0/Name",
    ];
    // One field may hide another.
    let hiding: [&[&str]; 7] = [
        &[],
        &["/Mode/Global"],
        &["/Mode/Global", "/Mode/GlobalJob"],
        &["/Mode/Global", "/Mode/GlobalJob", "/Mode/ReplicatedJob"],
        &["/EndpointSpec/Ports/0/PublishMode"],
        &["/UpdateConfig/Delay"],
        &["/RollbackConfig/Delay"],
    ];
    let is_ignored = |leaf: &String| {
        hiding.iter().all(|hiding| {
            let spec = hiding.iter().fold(spec.clone(), |spec, hiding| without(&spec, hiding));
            effects(&spec) == effects(&without(&spec, leaf))
        })
    };
    let accepted = leaves(&spec, "").into_iter().filter(|leaf| !shown.contains(&leaf.as_str()));
    let ignored: Vec<_> = accepted.filter(is_ignored).collect();
    assert!(ignored.is_empty(), "accepted, and ignored: {ignored:?}");
}

#[test]
fn service_of_an_earlier_version_keeps_a_field_that_was_ignored() {
    let spec = |adjustment| json!({ "Name": adjustment, "TaskTemplate": { "Networks": [{ "Target": "n", "DriverOpts": { "a": "b" } }] } });
    assert!(check_service(&spec("old"), &Value::Null).is_err_and(|message| message.contains("DriverOpts")));
    assert_eq!(check_service(&spec("new"), &spec("old")), Ok(()));
}

#[test]
fn every_option_of_swarm_init_has_an_effect_or_is_refused() {
    let mut request = full::<models::SwarmInitRequest>();
    *request.pointer_mut("/Spec/CAConfig/NodeCertExpiry").unwrap() = json!(3_600_000_000_000_u64);
    request
        .as_object_mut()
        .unwrap()
        .extend([("Availability".to_owned(), json!("drain")), ("AutoLockManagers".to_owned(), json!(true))]);
    let (all, plain) = (leaves(&request, ""), init_request(&json!({})).unwrap());
    assert!(all.len() > 20, "{all:?}");
    // They take effect after gossipd's `init`. `tests/it/settings.rs` looks at their effects.
    let later = [
        "Spec.Labels.key",
        "Spec.CAConfig.ForceRotate",
        "ForceNewCluster",
        "AutoLockManagers",
        "Spec.EncryptionConfig.AutoLockManagers",
    ];
    let settings = crate::model::settings::FIELDS.map(|(name, _)| format!("Spec.{name}"));
    let later: Vec<_> = later
        .iter()
        .copied()
        .chain(settings.iter().map(String::as_str))
        .map(|name| format!("/{}", name.replace('.', "/")))
        .collect();
    for leaf in all.iter().filter(|leaf| !later.contains(leaf)) {
        let others = all.iter().rev().filter(|other| *other != leaf);
        let alone = others.fold(request.clone(), |request, other| without(&request, other));
        match init_request(&alone) {
            Ok(request) => assert_ne!(request, plain, "{leaf} is accepted, and ignored"),
            Err(refusal) => assert!(refusal.to_string().contains(" is not supported: "), "{refusal}"),
        }
    }
    // What the client sends for 'swarm init' without options.
    let usual = json!({ "ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": "", "DataPathAddr": "", "DataPathPort": 0, "DefaultAddrPool": null,
        "SubnetSize": 24, "ForceNewCluster": false, "AutoLockManagers": false, "Availability": "active",
        "Spec": { "Labels": null, "Orchestration": {}, "Raft": { "ElectionTick": 0, "HeartbeatTick": 0 }, "Dispatcher": {}, "CAConfig": {},
            "TaskDefaults": {}, "EncryptionConfig": { "AutoLockManagers": false } } });
    assert!(init_request(&usual).is_ok());
}

#[test]
fn new_label_for_the_traffic_of_a_service_is_checked_and_a_stored_one_stays() {
    let spec = |near: &str| json!({ "Name": "web", "Labels": { "gossipd.prefer": near } });
    assert_eq!(check_service(&spec("zone"), &Value::Null), Ok(()));
    let refused = check_service(&spec("rack"), &spec("zone")).unwrap_err();
    assert!(refused.contains("\"rack\"") && refused.contains("node, zone or region"), "{refused}");
    assert_eq!(check_service(&spec("rack"), &spec("rack")), Ok(()));
}

#[test]
fn service_that_an_earlier_agent_refuses_needs_a_later_one() {
    for (mode, expected) in [("Replicated", 0), ("Global", 0), ("ReplicatedJob", 3), ("GlobalJob", 3)] {
        assert_eq!(agent_min(&json!({ "Mode": { mode: {} } })), expected, "{mode}");
    }
}
