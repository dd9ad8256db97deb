//! Generates the OpenAPI 3.1 document from the route table and the types of the handlers.

use havre_runtime::api::ErrorReply;
use schemars::{JsonSchema, Schema, SchemaGenerator, generate::SchemaSettings};
use serde_json::{Value, json};

use super::RouteTable;
use crate::visit::AccountRole;

type SchemaSource = fn(&mut SchemaGenerator) -> Schema;

#[derive(Clone, Copy)]
enum Content {
    Json(SchemaSource),
    Other(&'static str),
}

/// The description of one API route.
pub(crate) struct ApiOperation {
    method: &'static str,
    pub(super) path: &'static str,
    summary: &'static str,
    /// The role that may call the route. If `None`, only root and the other nodes may call it.
    pub(super) role: Option<AccountRole>,
    query: Option<SchemaSource>,
    takes: Option<Content>,
    answers: Option<Content>,
}

impl ApiOperation {
    pub(crate) fn get(path: &'static str, summary: &'static str) -> Self {
        Self { method: "get", path, summary, role: None, query: None, takes: None, answers: None }
    }

    pub(crate) fn post(path: &'static str, summary: &'static str) -> Self {
        Self { method: "post", ..Self::get(path, summary) }
    }

    /// Also serves the route on the console port, to accounts with this role.
    pub(crate) fn open_to(self, role: AccountRole) -> Self {
        Self { role: Some(role), ..self }
    }

    pub(crate) fn query<T: JsonSchema>(self) -> Self {
        Self { query: Some(T::json_schema), ..self }
    }

    pub(crate) fn takes<T: JsonSchema>(self) -> Self {
        Self { takes: Some(Content::Json(SchemaGenerator::subschema_for::<T>)), ..self }
    }

    pub(crate) fn takes_media(self, media_type: &'static str) -> Self {
        Self { takes: Some(Content::Other(media_type)), ..self }
    }

    pub(crate) fn answers<T: JsonSchema>(self) -> Self {
        Self { answers: Some(Content::Json(SchemaGenerator::subschema_for::<T>)), ..self }
    }

    pub(crate) fn answers_media(self, media_type: &'static str) -> Self {
        Self { answers: Some(Content::Other(media_type)), ..self }
    }

    fn parameters(&self, types: &mut SchemaGenerator) -> Vec<Value> {
        fn parameter(name: &str, place: &str, required: bool, schema: &Value) -> Value {
            json!({ "name": name, "in": place, "required": required, "schema": schema })
        }
        let names = self.path.split(['{', '}']).skip(1).step_by(2);
        let text = json!({ "type": "string" });
        let mut all: Vec<Value> = names.map(|name| parameter(name, "path", true, &text)).collect();
        let query = self.query.map(|query| query(types).to_value()).unwrap_or_default();
        let required = query["required"].as_array().cloned().unwrap_or_default();
        for (name, schema) in query["properties"].as_object().into_iter().flatten() {
            all.push(parameter(name, "query", required.contains(&json!(name)), schema));
        }
        all
    }

    fn described(&self, types: &mut SchemaGenerator) -> Value {
        let mut all = json!({
            "summary": self.summary,
            "tags": [self.role.map_or(json!("nodes"), |role| json!(role))],
            "security": match self.role {
                Some(_) => json!([{ "account": [] }, { "token": [] }]),
                None => json!([{ "member": [] }]),
            },
            "parameters": self.parameters(types),
            "responses": {
                "2XX": { "description": "Done." },
                "default": { "$ref": "#/components/responses/refused" },
            },
        });
        if let Some(takes) = self.takes {
            all["requestBody"] = json!({ "required": true, "content": takes.described(types) });
        }
        if let Some(answers) = self.answers {
            all["responses"]["2XX"]["content"] = answers.described(types);
        }
        all
    }
}

impl Content {
    fn described(self, types: &mut SchemaGenerator) -> Value {
        match self {
            Self::Json(schema) => json!({ "application/json": { "schema": schema(types) } }),
            Self::Other(media_type) => json!({ media_type: {} }),
        }
    }
}

/// Returns the OpenAPI document for the whole API, as JSON.
pub(crate) fn openapi(table: RouteTable) -> String {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    let mut types = settings.into_generator();
    let mut paths = json!({});
    for operation in table.operations {
        paths[operation.path][operation.method] = operation.described(&mut types);
    }
    let refused = Content::Json(SchemaGenerator::subschema_for::<ErrorReply>).described(&mut types);
    let whole = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Havre",
            "version": "1",
            "description": "Within version 1, routes and fields may be added but are never \
                changed. An operation's tag names the role that a caller needs on the \
                console's port. Operations tagged `nodes` are served only on the daemon's \
                socket and between nodes.",
        },
        "paths": paths,
        "components": {
            "schemas": types.take_definitions(true),
            "responses": { "refused": { "description": "Refused.", "content": refused } },
            "securitySchemes": {
                "account": { "type": "http", "scheme": "basic" },
                "token": { "type": "http", "scheme": "bearer" },
                "member": { "type": "mutualTLS" },
            },
        },
    });
    format!("{whole:#}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_that_the_description_names_is_in_it() {
        let text = crate::openapi();
        let whole: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(whole["paths"]["/api/v1/cluster"]["get"]["tags"][0], "monitor");
        for rest in text.split("\"$ref\": \"#").skip(1) {
            let place = rest.split('"').next().expect("a text");
            assert!(whole.pointer(place).is_some(), "{place}");
        }
    }
}
