//! Scenarios: TOML files with variants and parameters. A scenario and a seed give a plan.
//!
//! A variant is a table that replaces values of the file. After that, each string `"$name"` is replaced by the
//! parameter of that name. The result is a [`file::File`]. `[grid]` makes a variant of each combination of its lists.
//!
//! * `file`: the format; `kinds`: the kinds of events; `mistake`: errors with their line and the nearest valid word;
//! * `regions`, `nodes`, `select`: hosts by region, by name and by selector; `named_services`: `[[service]]`; `resolve`: from a file to a plan;
//! * `hunt`, `exhaustive_partitions`: generated scenarios;
//! * `catalogue`: the list of all scenarios; `default_profile`: their twins with `patient`;
//! * `plan`: the plan; `instances`, `periods`: its named services; `write_workload`, `service_workload`, `watch_workload`: its writes, generated services and local watchers; `program`, `task_hosts`: a user's program.

pub mod catalogue;
mod default_profile;
pub mod exhaustive_partitions;
pub mod file;
pub mod hunt;
pub mod instances;
pub mod kinds;
mod mistake;
mod named_services;
pub mod nodes;
pub mod periods;
pub mod plan;
pub mod program;
mod recovery_time;
mod regions;
mod resolve;
mod select;
pub mod service_workload;
pub mod task_hosts;
pub mod watch_workload;
pub mod write_workload;

use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

use gossipd::record::{decode_text, is_hidden};
use toml::{Table, Value};

use self::file::{File, RegionFile, SweepRange};
use self::mistake::Mistake;
use self::plan::Plan;
pub use self::regions::NODES_MAX;
use crate::results::aggregate::SweepBound;

/// Longer lines of error messages are cut.
const LINE_MAX: usize = 160;
/// Largest file with a scenario or a plan, in MiB.
pub const FILE_MIB_MAX: u64 = 64;

/// Reads a file or a pipe of the user. A device such as `/dev/zero` has no end.
///
/// # Errors
/// The file cannot be read, or is larger than `mib_max`.
pub fn read_limited(path: &Path, mib_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take((mib_max << 20) + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > mib_max << 20 {
        return Err(io::Error::new(
            ErrorKind::FileTooLarge,
            format!("it is larger than {mib_max} MiB; check the path"),
        ));
    }
    Ok(bytes)
}

/// A scenario file.
#[derive(Debug, Clone)]
pub struct Scenario {
    table: Table,
    text: String,
    /// The path of a file of the user; none: it is in the catalogue.
    path: Option<String>,
}

fn text_of<'a>(table: &'a Table, key: &str) -> &'a str {
    table.get(key).and_then(Value::as_str).unwrap_or_default()
}

impl Scenario {
    /// Parses a file.
    ///
    /// # Errors
    /// The text is no TOML.
    pub fn parse(text: &str) -> Result<Self, String> {
        let table = text.parse::<Table>().map_err(|error| error.to_string())?;
        // Names and texts are printed. They may have been written on another machine.
        if let Some(hidden) = hidden_character(&Value::Table(table.clone())) {
            return Err(format!("the character U+{:04X} in a text or name is invisible: remove it", u32::from(hidden)));
        }
        Ok(Self { table, text: text.to_owned(), path: None })
    }

    /// Reads a file of the user.
    ///
    /// # Errors
    /// The file cannot be read, or is no TOML.
    pub fn read(path: &Path) -> Result<Self, String> {
        let shown = path.display();
        let bytes = read_limited(path, FILE_MIB_MAX).map_err(|error| {
            let hint = match error.kind() {
                ErrorKind::NotFound => format!("; `gossip-sim new {shown}` writes an example to start from"),
                _ => String::new(),
            };
            format!("cannot read {shown}: {error}{hint}")
        })?;
        let text = decode_text(&bytes).map_err(|error| format!("cannot read {shown}: {error}"))?;
        Self::of_user(&shown.to_string(), &text)
    }

    /// Parses a file of the user. Errors and results have its path.
    ///
    /// # Errors
    /// The text is no TOML.
    pub fn of_user(path: &str, text: &str) -> Result<Self, String> {
        let scenario = Self::parse(text).map_err(|error| {
            let lines = error.lines().map(|line| line.chars().take(LINE_MAX).collect::<String>());
            format!("{path}: {}", lines.collect::<Vec<_>>().join("\n"))
        })?;
        Ok(Self { path: Some(path.to_owned()), ..scenario })
    }

    /// The argument that stands for this scenario and a variant: `S10@64`, `mine.toml`.
    pub fn argument(&self, variant: &str) -> String {
        let name = self.path.as_deref().unwrap_or_else(|| self.number());
        if variant.is_empty() { name.to_owned() } else { format!("{name}@{variant}") }
    }

    /// The number, such as `S10`.
    pub fn number(&self) -> &str {
        text_of(&self.table, "number")
    }

    /// The name, such as `one-way-deaf`.
    pub fn name(&self) -> &str {
        text_of(&self.table, "name")
    }

    /// One sentence about the purpose.
    pub fn about(&self) -> &str {
        text_of(&self.table, "about")
    }

    /// The names of all variants, and of their twins.
    pub fn variants(&self) -> Vec<String> {
        self.with_twins(self.written_variants())
    }

    /// The name of the run of a variant with the daemon's default profile; none: the variant has a profile, or draws it.
    pub fn twin_of(&self, variant: &str) -> Option<String> {
        let own = self.table.get("variants").and_then(|all| all.get(variant));
        let has_profile = own.is_some_and(|own| own.get("profile").is_some()) || self.table.contains_key("profile");
        let has_twin = self.path.is_none() && !has_profile && !self.table.contains_key("generate");
        has_twin.then(|| default_profile::twin(variant))
    }

    fn with_twins(&self, variants: Vec<String>) -> Vec<String> {
        variants.into_iter().flat_map(|name| [self.twin_of(&name), Some(name)]).flatten().collect()
    }

    /// The names of the variants in the file. A scenario without variants has one with an empty name.
    pub fn written_variants(&self) -> Vec<String> {
        if text_of(&self.table, "generate") == "exhaustive-partitions" {
            return exhaustive_partitions::names();
        }
        let mut names: Vec<String> = self
            .table
            .get("variants")
            .and_then(Value::as_table)
            .into_iter()
            .flat_map(|all| all.keys().cloned())
            .collect();
        names.extend(self.combinations().into_iter().map(|(name, _)| name));
        if names.is_empty() {
            names.push(String::new());
        }
        names
    }

    /// The variants that run in the quick test suite, and their twins.
    pub fn quick(&self) -> Vec<String> {
        self.with_twins(match self.table.get("quick") {
            Some(Value::Boolean(true)) => self.written_variants(),
            Some(Value::Array(names)) => names.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
            _ => Vec::new(),
        })
    }

    /// The default variant.
    pub fn default_variant(&self) -> String {
        match text_of(&self.table, "default") {
            "" => self.written_variants().first().cloned().unwrap_or_default(),
            name => name.to_owned(),
        }
    }

    /// Makes the plan of a variant and a seed.
    ///
    /// # Errors
    /// The variant does not exist, or the file is not valid.
    pub fn plan(&self, variant: &str, seed: u64) -> Result<Plan, String> {
        let label = self.argument(variant);
        let wrong = |error: Mistake| self.located(&error, variant);
        if text_of(&self.table, "generate") == "exhaustive-partitions" {
            return exhaustive_partitions::plan(&label, self.about(), variant, seed)
                .map_err(|error| wrong(error.into()));
        }
        let file = self.file(variant).map_err(wrong)?;
        let (plan, steps) = resolve::resolve(&file, &label, seed).map_err(wrong)?;
        let task_hosts = task_hosts::of(&file, &plan, &steps).map_err(wrong)?;
        let path = self.path.as_deref().unwrap_or_default();
        let program = resolve::program(&file, path, &plan.faults, task_hosts).map_err(wrong)?;
        let plan = Plan { program, ..plan };
        plan.check().map_err(|error| wrong(error.into()))?;
        Ok(plan)
    }

    /// An error with the name of the file and the line.
    fn located(&self, error: &Mistake, variant: &str) -> String {
        let name = self.path.clone().unwrap_or_else(|| format!("{} {}", self.argument(variant), self.name()));
        let line = error.line(&self.text, variant).map_or_else(String::new, |line| format!(":{line}"));
        format!("{name}{line}: {}", error.message())
    }

    /// The bounds over all runs of a sweep.
    ///
    /// # Errors
    /// The variant does not exist, or the file is not valid.
    pub fn sweep_bounds(&self, variant: &str) -> Result<Vec<SweepBound>, String> {
        if text_of(&self.table, "generate") == "exhaustive-partitions" {
            return Ok(Vec::new());
        }
        let file = self.file(variant).map_err(|error| self.located(&error, variant))?;
        let bounds = file.expect_sweep;
        Ok(bounds.into_iter().map(|(name, SweepRange { median, max })| SweepBound { name, median, max }).collect())
    }

    fn file(&self, variant: &str) -> Result<File, Mistake> {
        let original = self.written_variants().into_iter().find(|name| self.twin_of(name).as_deref() == Some(variant));
        let variant = original.as_deref().unwrap_or(variant);
        let mut table = self.table.clone();
        let variants = table.remove("variants");
        table.remove("grid");
        table.remove("default");
        table.remove("quick");
        if !variant.is_empty() {
            let named =
                variants.as_ref().and_then(Value::as_table).and_then(|all| all.get(variant)).and_then(Value::as_table);
            let combined = self.combinations().into_iter().find(|(name, _)| name == variant).map(|(_, table)| table);
            let over = named.cloned().or(combined).ok_or_else(|| format!("no variant {variant}"))?;
            lay_over(&mut table, over);
        }
        if self.path.is_none() {
            default_profile::apply(&mut table, original.is_some());
        }
        let params = table.remove("params").and_then(|params| params.as_table().cloned()).unwrap_or_default();
        let mut table = substitute(Value::Table(table), &params)?;
        for (n, event) in table.get("event").and_then(Value::as_array).into_iter().flatten().enumerate() {
            let event = event.as_table().ok_or("an event is a table with a `kind`");
            event.map_err(Mistake::from).and_then(kinds::check).map_err(|error| error.within(n).within("event"))?;
        }
        let services =
            table.get_mut("expect").and_then(Value::as_table_mut).and_then(|expect| expect.remove("service"));
        let mut file: File = mistake::deserialize(table)?;
        let in_expect = |error: Mistake| error.within("service").within("expect");
        match services {
            Some(bounds) if file.service.is_empty() => {
                file.services = mistake::deserialize(bounds).map_err(in_expect)?
            }
            Some(bounds) => file.outages = mistake::deserialize(bounds).map_err(in_expect)?,
            None => {}
        }

        let declared: Vec<_> = file.region.iter().map(|region| region.name.as_str()).collect();
        let further = nodes::further_regions(&file.node, &declared)?;
        file.region.extend(further.into_iter().map(RegionFile::implied));
        Ok(file)
    }

    /// A variant for each combination of the lists in `[grid]`.
    fn combinations(&self) -> Vec<(String, Table)> {
        let Some(grid) = self.table.get("grid").and_then(Value::as_table) else { return Vec::new() };
        let mut all: Vec<(String, Table)> = vec![(String::new(), Table::new())];
        for (key, values) in grid {
            let values = values.as_array().cloned().unwrap_or_default();
            all = all
                .into_iter()
                .flat_map(|(name, table)| {
                    values
                        .iter()
                        .map(move |value| {
                            let mut table = table.clone();
                            table.insert(key.clone(), value.clone());
                            let dash = if name.is_empty() { "" } else { "-" };
                            (format!("{name}{dash}{key}{}", value.to_string().trim_matches('"')), table)
                        })
                        .collect::<Vec<_>>()
                })
                .collect();
        }
        let params = |table| Table::from_iter([("params".to_owned(), Value::Table(table))]);
        all.into_iter().map(|(name, table)| (name, params(table))).collect()
    }
}

/// The first character in a key or text that a terminal would not show. Line breaks are allowed.
fn hidden_character(value: &Value) -> Option<char> {
    let of_text =
        |text: &str| text.chars().find(|character| is_hidden(*character) && !matches!(character, '\n' | '\t'));
    match value {
        Value::String(text) => of_text(text),
        Value::Array(values) => values.iter().find_map(hidden_character),
        Value::Table(table) => table.iter().find_map(|(key, value)| of_text(key).or_else(|| hidden_character(value))),
        _ => None,
    }
}

fn lay_over(base: &mut Table, over: Table) {
    for (key, value) in over {
        match (base.get_mut(&key), value) {
            (Some(Value::Table(base)), Value::Table(over)) => lay_over(base, over),
            (_, value) => {
                base.insert(key, value);
            }
        }
    }
}

fn substitute(value: Value, params: &Table) -> Result<Value, String> {
    Ok(match value {
        Value::String(text) => match text.strip_prefix('$') {
            Some(name) => params.get(name).cloned().ok_or_else(|| format!("no parameter {name}"))?,
            None => Value::String(text),
        },
        Value::Array(values) => {
            Value::Array(values.into_iter().map(|value| substitute(value, params)).collect::<Result<_, _>>()?)
        }
        Value::Table(table) => Value::Table(
            table
                .into_iter()
                .map(|(key, value)| Ok((key, substitute(value, params)?)))
                .collect::<Result<_, String>>()?,
        ),
        other => other,
    })
}
