//! Rules for all schemas of the OpenAPI document that utoipa's derives cannot express.
//!
//! `.ci/schemathesis` tests the daemon against the document.

use utoipa::Modify;
use utoipa::openapi::path::Operation;
use utoipa::openapi::request_body::RequestBody;
use utoipa::openapi::schema::{AdditionalProperties, AllOfBuilder, Object, ObjectBuilder, OneOfBuilder, Schema, Type};
use utoipa::openapi::{Components, Content, KnownFormat, OpenApi, Ref, RefOr, Required, SchemaFormat};

/// Fields of replies that may be missing. This daemon always sends all other fields, perhaps as null.
const LEFT_OUT: [&str; 1] = ["candidates"];
/// Fields that a reply has gained since its first release: schema, field, and the first version that sends it. They are not required, so that a
/// generated client also reads the replies of older daemons.
const ADDED: [(&str, &str, &str); 14] = [
    ("ClusterStatus", "protocol", "0.2.0"),
    ("ClusterStatus", "upgrade", "0.2.0"),
    ("Member", "protocol", "0.2.0"),
    ("Member", "services_agent", "0.2.0"),
    ("SelfInfo", "dns_domain", "0.2.0"),
    ("JoinResponse", "former_role", "0.3.0"),
    ("Member", "distance_us", "0.3.0"),
    ("LeaveResponse", "joins_again", "0.6.0"),
    ("SpecEntry", "version_string", "0.6.0"),
    ("AttachResponse", "complete", "0.8.0"),
    ("ServicesStatus", "gone", "0.9.0"),
    ("ServicesStatus", "registered", "0.9.0"),
    ("ServicesStatus", "containers", "0.10.0"),
    ("ServicesStatus", "not_back", "0.10.0"),
];
/// Replies that leave out each field without a value. Their types say which fields are required.
const SPARSE: [&str; 1] = ["HistoryEntry"];
/// The enum value that clients use for unknown words. The daemon never sends it.
const UNKNOWN_WORD: &str = "other";

/// Applies the rules.
pub(super) struct Precise;

impl Modify for Precise {
    fn modify(&self, document: &mut OpenApi) {
        let Some(components) = &mut document.components else { return };
        components.schemas.get_mut("Line").into_iter().for_each(add_view_line);
        add_version_strings(components);
        for (name, schema) in &mut components.schemas {
            match schema {
                RefOr::T(Schema::Object(object)) if SPARSE.contains(&name.as_str()) => {
                    object.properties.values_mut().for_each(complete);
                }
                _ => complete(schema),
            }
        }
        add_completeness(components);
        add_view_to_synced(components);
        make_added_fields_optional(components);
        let optional: Vec<String> = components
            .schemas
            .iter()
            .filter(|(_, schema)| matches!(schema, RefOr::T(Schema::Object(object)) if object.required.is_empty()))
            .map(|(name, _)| Ref::from_schema_name(name).ref_location)
            .collect();
        let items = document.paths.paths.values_mut();
        for operation in items.flat_map(|item| [&mut item.get, &mut item.put, &mut item.post]).flatten() {
            may_be_empty(operation, &optional);
            let schemas = operation.parameters.iter_mut().flatten().filter_map(|parameter| match parameter {
                RefOr::T(parameter) => parameter.schema.as_mut(),
                RefOr::Ref(_) => None,
            });
            schemas.for_each(complete);
        }
    }
}

/// Adds a line of the event stream that the type `Line` does not have: the view.
fn add_view_line(line: &mut RefOr<Schema>) {
    let RefOr::T(Schema::OneOf(lines)) = line else { return };
    let word = ObjectBuilder::new().schema_type(Type::String).enum_values(Some(["view"]));
    let view = Ref::from_schema_name("View");
    let parts = AllOfBuilder::new().item(view).item(ObjectBuilder::new().property("type", word));
    lines.items.push(Schema::AllOf(parts.description(Some("The view has changed.")).build()).into());
}

/// Adds the fields of the view to the line `synced`. As with [`ADDED`], they are not required there.
fn add_view_to_synced(components: &mut Components) {
    let Some(RefOr::T(Schema::Object(mut view))) = components.schemas.get("View").cloned() else { return };
    view.required.clear();
    view.description = Some("The view. Daemons before 0.4.0 do not send it.".to_owned());

    let Some(RefOr::T(Schema::OneOf(lines))) = components.schemas.get_mut("Line") else { return };
    for line in &mut lines.items {
        if let RefOr::T(Schema::AllOf(parts)) = line
            && serde_json::to_string(parts).is_ok_and(|text| text.contains(r#"["synced"]"#))
        {
            parts.items.push(Schema::Object(view.clone()).into());
        }
    }
}

/// Applies [`ADDED`].
fn make_added_fields_optional(components: &mut Components) {
    for (name, field, version) in ADDED {
        if let Some(RefOr::T(Schema::Object(object))) = components.schemas.get_mut(name) {
            object.required.retain(|required| required != field);
            let description = object.description.take().unwrap_or_default();
            object.description = Some(format!("{description}\n\nDaemons always send `{field}` from {version} on."));
        }
    }
}

/// Adds the versions as strings, which the released types have no field for.
fn add_version_strings(components: &mut Components) {
    let description = "The version as a string, for languages that round large numbers.";
    let digits =
        || ObjectBuilder::new().schema_type(Type::String).pattern(Some("^[0-9]{1,19}$")).description(Some(description));
    if let Some(RefOr::T(Schema::Object(entry))) = components.schemas.get_mut("SpecEntry") {
        entry.properties.insert("version_string".to_owned(), digits().into());
    }
    for name in ["RegisterRequest", "RegisterChange"] {
        if let Some(RefOr::T(Schema::Object(request))) = components.schemas.get_mut(name)
            && let Some(version) = request.properties.get_mut("if_version")
        {
            *version = Schema::OneOf(OneOfBuilder::new().item(version.clone()).item(digits()).build()).into();
        }
    }
}

/// Adds the field `complete`, which the released types do not have.
fn add_completeness(components: &mut Components) {
    let of_row =
        "Only in an attachment of this node, and not in the network `host`: whether the network's endpoints have come.";
    for (name, description) in
        [("Attachment", of_row), ("AttachResponse", "Whether the network's endpoints have come.")]
    {
        if let Some(RefOr::T(Schema::Object(object))) = components.schemas.get_mut(name) {
            let field = ObjectBuilder::new().schema_type(Type::Boolean).description(Some(description));
            object.properties.insert("complete".to_owned(), field.into());
        }
    }
}

/// In replies all fields are required, and sets of words that may grow are open.
fn complete(schema: &mut RefOr<Schema>) {
    let RefOr::T(schema) = schema else { return };
    match schema {
        Schema::Object(object) => {
            let is_request =
                matches!(object.additional_properties.as_deref(), Some(AdditionalProperties::FreeForm(false)));
            if !is_request {
                object.required =
                    object.properties.keys().filter(|field| !LEFT_OUT.contains(&field.as_str())).cloned().collect();
            }
            bound(object);
            open(object);
            object.properties.values_mut().for_each(complete);
        }
        Schema::Array(_) => {}
        Schema::OneOf(of) => {
            of.items.iter_mut().for_each(complete);
            // Remove variants whose tag has no value left.
            of.items.retain(|item| !matches!(item, RefOr::T(Schema::Object(object)) if is_wordless(object)));
        }
        Schema::AllOf(of) => of.items.iter_mut().for_each(complete),
        Schema::AnyOf(of) => of.items.iter_mut().for_each(complete),
        _ => {}
    }
}

/// An enum with a word for unknown values may grow. Generated clients refuse a word that an `enum` does not list, so the schema
/// becomes a text, with the present words as examples.
fn open(object: &mut Object) {
    let Some(words) = &mut object.enum_values else { return };
    let may_grow = words.iter().any(|word| word == UNKNOWN_WORD);
    words.retain(|word| word != UNKNOWN_WORD);
    if may_grow && !words.is_empty() {
        object.examples = object.enum_values.take().unwrap_or_default();
    }
}

/// Sets an integer's format to its registered name, and its maximum for tools that ignore formats. 64-bit integers have
/// no maximum: as a double it would be another number.
fn bound(object: &mut Object) {
    let (name, maximum) = match object.format {
        Some(SchemaFormat::KnownFormat(KnownFormat::UInt16)) => ("uint16", Some(u32::from(u16::MAX))),
        Some(SchemaFormat::KnownFormat(KnownFormat::UInt32)) => ("uint32", Some(u32::MAX)),
        Some(SchemaFormat::KnownFormat(KnownFormat::UInt64)) => ("uint64", None),
        _ => return,
    };
    object.format = Some(SchemaFormat::Custom(name.to_owned()));
    object.maximum = object.maximum.take().or_else(|| maximum.map(Into::into));
}

fn is_wordless(object: &Object) -> bool {
    object.properties.values().any(|schema| match schema {
        RefOr::T(Schema::Object(tag)) => tag.enum_values.as_ref().is_some_and(Vec::is_empty),
        _ => false,
    })
}

/// Marks a body as optional if all its fields are: an empty body counts as `{}`.
fn may_be_empty(operation: &mut Operation, optional: &[String]) {
    let Some(RefOr::T(RequestBody { content, required, .. })) = &mut operation.request_body else { return };
    let is_optional = |schema: &RefOr<Schema>| matches!(schema, RefOr::Ref(to) if optional.contains(&to.ref_location));
    if content
        .values()
        .all(|content| matches!(content, RefOr::T(Content { schema: Some(schema), .. }) if is_optional(schema)))
    {
        *required = Some(Required::False);
    }
}
