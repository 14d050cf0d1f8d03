//! Rules for all schemas of the OpenAPI document that utoipa's derives cannot express.
//!
//! `.ci/schemathesis` tests the daemon against the document.

use utoipa::Modify;
use utoipa::openapi::path::Operation;
use utoipa::openapi::request_body::RequestBody;
use utoipa::openapi::schema::{AdditionalProperties, Object, Schema};
use utoipa::openapi::{Content, KnownFormat, OpenApi, Ref, RefOr, Required, SchemaFormat};

/// Fields of replies that may be missing. This daemon always sends all other fields, perhaps as null.
const LEFT_OUT: [&str; 2] = ["complete", "restart_grace_s"];
/// Replies that leave out each field without a value. Their types say which fields are required.
const SPARSE: [&str; 2] = ["HistoryEntry", "Problem"];
/// The enum value that clients use for unknown words. The daemon never sends it.
const UNKNOWN_WORD: &str = "other";

/// Applies the rules.
pub(super) struct Precise;

impl Modify for Precise {
    fn modify(&self, document: &mut OpenApi) {
        let Some(components) = &mut document.components else { return };
        for (name, schema) in &mut components.schemas {
            match schema {
                RefOr::T(Schema::Object(object)) if SPARSE.contains(&name.as_str()) => {
                    object.properties.values_mut().for_each(complete);
                }
                _ => complete(schema),
            }
        }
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
