//! The region and zone of this machine, as cloud-init has stored them at boot.
//!
//! They become daemon labels of the node, unless its configuration has them. No request to the provider is needed.
//!
//! The file has the same two fields for all providers, but cloud-init fills them differently: see [`place`].

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use gossipd_client::api::{REGION_LABEL, ZONE_LABEL};
use gossipd_core::record::Details;
use serde_json::Value;

/// Largest file, in bytes. It has the user data of the machine, too.
const BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The region and the zone.
fn place(data: &Value) -> (Option<String>, Option<String>) {
    let text = |path: &str| data.pointer(path)?.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    let (region, zone) = (text("/v1/region"), text("/v1/availability_zone"));
    match text("/v1/cloud_name").as_deref() {
        // The standard field has the fault domain, a group of racks. Zones are numbers within a region.
        Some("azure") => {
            let zone = region.as_ref().zip(text("/ds/meta_data/imds/compute/zone"));
            let zone = zone.map(|(region, number)| format!("{region}-{number}"));
            (region, zone)
        }
        // The zone is what the provider calls a region: a data centre. `default` stands for none.
        Some("digitalocean") => {
            let zone = zone.filter(|zone| zone != "default");
            (region.or_else(|| zone.clone()), zone)
        }
        // The two letters of a country replace the code of the location, if the provider tells them.
        Some("vultr") => (region.filter(|region| region.len() > 2), zone),
        _ => (region, zone),
    }
}

/// The labels that the text of the file gives. A value that cannot be a label's counts as none.
fn labels(text: &[u8]) -> io::Result<BTreeMap<String, String>> {
    let (region, zone) = place(&serde_json::from_slice(text)?);
    let given = [(REGION_LABEL, region), (ZONE_LABEL, zone)];
    let given = given.into_iter().filter_map(|(label, value)| Some((label.to_owned(), value?)));
    let is_valid = |(label, value): &(String, String)| {
        let labels = [(label.clone(), value.clone())].into();
        Details { labels, ..Details::default() }.validate().is_ok()
    };
    Ok(given.filter(is_valid).collect())
}

/// Adds the region and zone in the file at `path` to the labels, if there is such a file. Labels that are there stay.
pub(in crate::agent) fn add_place(path: &Path, configured: &mut BTreeMap<String, String>) {
    let mut text = Vec::new();
    let read = File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut text));
    let mut all = match read.and_then(|_| labels(&text)) {
        Ok(labels) => labels,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return,
        Err(error) => {
            tracing::warn!(file = %path.display(), %error, "cannot read the region and zone that cloud-init has stored");
            return;
        }
    };
    all.extend(configured.clone());
    // Without room for both, those of the configuration count.
    if (Details { labels: all.clone(), ..Details::default() }).validate().is_ok() {
        *configured = all;
    }
}

/// Reads any bytes, for fuzzing.
#[cfg(any(test, feature = "fuzzing"))]
pub(in crate::agent) fn parse_any(text: &[u8]) {
    let _ = labels(text);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placed(text: &str, configured: &[(&str, &str)]) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let mut labels = configured.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        add_place(file.path(), &mut labels);
        labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn region_and_zone_of_the_machine_are_labels_unless_the_configuration_has_them() {
        let text = r#"{ "ds": {}, "v1": { "region": "eu-1", "availability_zone": "eu-1a", "cloud_name": "x" } }"#;
        assert_eq!(placed(text, &[]), "region=eu-1 zone=eu-1a");
        assert_eq!(placed(text, &[("disk", "ssd"), ("zone", "rack 7")]), "disk=ssd region=eu-1 zone=rack 7");
        assert_eq!(placed(text, &[("region", ""), ("zone", "")]), "region= zone=");
        let one = r#"{ "v1": { "region": null, "availability_zone": "fra1" } }"#;
        assert_eq!(placed(one, &[]), "zone=fra1");
        for other in ["", "[]", "{", r#"{ "v1": { "region": 7 } }"#, r#"{ "v1": { "region": "a\u0007" } }"#] {
            assert_eq!(placed(other, &[("disk", "ssd")]), "disk=ssd", "{other}");
        }
    }

    #[test]
    fn fields_that_are_no_region_or_zone_of_the_provider_give_no_label() {
        for (cloud, region, zone, azure_zone, expected) in [
            ("aws", Some("eu-west-1"), Some("eu-west-1a"), None, "region=eu-west-1 zone=eu-west-1a"),
            ("azure", Some("westeurope"), Some("0"), Some("2"), "region=westeurope zone=westeurope-2"),
            ("azure", Some("westeurope"), Some("1"), Some(""), "region=westeurope"),
            ("digitalocean", None, Some("fra1"), None, "region=fra1 zone=fra1"),
            ("digitalocean", None, Some("default"), None, ""),
            ("hetzner", None, None, None, ""),
            ("vultr", Some("us"), None, None, ""),
            ("vultr", Some("ewr"), None, None, "region=ewr"),
        ] {
            let data = serde_json::json!({
                "ds": { "meta_data": { "imds": { "compute": { "zone": azure_zone } } } },
                "v1": { "cloud_name": cloud, "region": region, "availability_zone": zone },
            });
            assert_eq!(placed(&data.to_string(), &[]), expected, "{data}");
        }
    }

    #[test]
    fn machine_without_cloud_init_has_its_own_labels() {
        let mut labels = [("disk".to_owned(), "ssd".to_owned())].into();
        add_place(Path::new("/does/not/exist"), &mut labels);
        assert_eq!(labels.len(), 1);
    }
}
