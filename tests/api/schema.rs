//! Validates requests and responses against the OpenAPI file. It supports only the part of OpenAPI that the file uses,
//! and fails on anything else.

use crate::support::http::{Request, Response};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeSet;
use synod_gateway::check_api_request;

const OPENAPI: &str = include_str!("../../src/gateway/protocols/api/openapi.json");

/// The file, and what of it was seen.
pub(super) struct Document {
    pub(super) root: Value,
    /// `OPERATION STATUS`, `OPERATION PARAMETER`, and `SCHEMA.FIELD`.
    seen: RefCell<BTreeSet<String>>,
}

impl Document {
    pub(super) fn new() -> Document {
        Document { root: serde_json::from_str(OPENAPI).unwrap(), seen: RefCell::default() }
    }

    /// Checks that the response is documented. The request must be documented too, unless the response rejects it as
    /// bad.
    pub(super) fn check(&self, (line, headers, body): (&str, &[&str], &[u8]), response: &Response) {
        let (method, target) = line.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let fits = |template: &str| template.split_once('{').map_or(template == path, |it| path.starts_with(it.0));
        let (_, item) = entries(&self.root["paths"]).find(|(template, _)| fits(template)).expect(line);
        let operation = &item[method.to_lowercase()];
        let id = operation["operationId"].as_str().expect(line);
        let status = response.status.to_string();
        let has_own = operation["responses"].get(&status).is_some();
        let described = self.resolve(&operation["responses"][if has_own { status.as_str() } else { "default" }]);
        assert!(
            has_own || described["description"].as_str().unwrap().contains(&status),
            "{line}: status {status} is not documented"
        );
        self.see(format!("{id} {status}"));
        for (name, _) in entries(&described["headers"]) {
            let is_due = name != "Synod-Ticket" || headers.iter().any(|it| it.starts_with("Idempotency-Key:"));
            assert_eq!(response.headers.contains_key(&name.to_lowercase()), is_due, "{line}: {name}");
        }
        match response.headers.get("content-type").map(String::as_str) {
            Some(json @ "application/json") => {
                self.validate(&described["content"][json]["schema"], &response.json(), id);
            }
            Some(other) => assert!(described["content"].get(other).is_some(), "{line}: {other}"),
            None => assert!(described["content"].is_null(), "{line}: no body"),
        }
        if response.status == 400 {
            return;
        }
        let parameters = query.split('&').filter_map(|part| part.split('=').next());
        let headers = headers.iter().filter_map(|header| header.split(':').next());
        for name in parameters.chain(headers).filter(|name| !matches!(*name, "" | "Content-Type")) {
            assert!(self.parameters(operation).any(|known| known == name), "{line}: {name}");
            self.see(format!("{id} {name}"));
        }
        if let Some(json) = operation["requestBody"]["content"].get("application/json") {
            self.validate(&json["schema"], &serde_json::from_slice(body).unwrap(), id);
        }
    }

    pub(super) fn check_event(&self, name: &str, data: &Value) {
        let schema = match name {
            "initial" => "InitialEvent",
            "progress" => "ProgressEvent",
            "change" => "ChangeEvent",
            "end" => "Error",
            other => panic!("the event {other} is not documented"),
        };
        self.validate(&self.root["components"]["schemas"][schema], data, schema);
    }

    /// The successful responses, parameters and fields of the file that no exchange has shown.
    pub(super) fn unseen(&self) -> Vec<String> {
        let mut all = Vec::new();
        for (_, operation) in entries(&self.root["paths"]).flat_map(|(_, item)| entries(item)) {
            let statuses = entries(&operation["responses"]).map(|(status, _)| status.as_str());
            let names = statuses.filter(|status| *status < "400").chain(self.parameters(operation));
            all.extend(names.map(|name| format!("{} {name}", operation["operationId"].as_str().unwrap())));
        }
        for (name, schema) in entries(&self.root["components"]["schemas"]) {
            let fields = entries(&schema["properties"]).filter(|(field, _)| !field.ends_with("_base64"));
            all.extend(fields.map(|(field, _)| format!("{name}.{field}")));
        }
        all.retain(|item| !self.seen.borrow().contains(item));
        all
    }

    /// The names of an operation's query parameters and headers.
    fn parameters<'a>(&'a self, operation: &'a Value) -> impl Iterator<Item = &'a str> {
        let all = operation["parameters"].as_array().into_iter().flatten();
        let all = all.map(|parameter| self.resolve(parameter));
        all.filter(|it| it["in"] != "path").map(|it| it["name"].as_str().unwrap())
    }

    fn resolve<'a>(&'a self, value: &'a Value) -> &'a Value {
        let reference = value["$ref"].as_str();
        reference.map_or(value, |reference| self.root.pointer(&reference[1..]).expect(reference))
    }

    fn see(&self, item: String) {
        self.seen.borrow_mut().insert(item);
    }

    pub(super) fn accepts(&self, schema: &Value, value: &Value) -> bool {
        let schema = self.resolve(schema);
        entries(schema).all(|(keyword, rule)| {
            let list = || rule.as_array().unwrap().iter();
            let fitting = || list().filter(|part| self.accepts(part, value)).count();
            match keyword.as_str() {
                "type" if value.is_null() => schema["nullable"] == true,
                "type" => rule == type_of(value),
                "enum" => list().any(|it| it == value),
                "required" => list().all(|name| value.get(name.as_str().unwrap()).is_some()),
                "properties" => entries(value).all(|(name, it)| self.accepts(&rule[name], it)),
                "additionalProperties" => entries(value).all(|(name, _)| schema["properties"].get(name).is_some()),
                "minProperties" => Some(entries(value).count() as u64) >= rule.as_u64(),
                "maxProperties" => Some(entries(value).count() as u64) <= rule.as_u64(),
                "minimum" => value.as_i64() >= rule.as_i64(),
                "maximum" => value.as_i64() <= rule.as_i64(),
                "minItems" => value.as_array().map(|items| items.len() as u64) >= rule.as_u64(),
                "maxItems" => value.as_array().map(|items| items.len() as u64) <= rule.as_u64(),
                "not" => !self.accepts(rule, value),
                "anyOf" => fitting() > 0,
                "oneOf" => fitting() == 1,
                "items" | "description" | "format" | "nullable" => true,
                other => panic!("this test does not know {other}"),
            }
        })
    }

    /// Also notes the fields that it sees.
    fn validate(&self, schema: &Value, value: &Value, at: &str) {
        let at = schema["$ref"].as_str().and_then(|it| it.rsplit('/').next()).unwrap_or(at);
        let schema = self.resolve(schema);
        assert!(schema["type"].is_string(), "{at} has no schema");
        assert!(self.accepts(schema, value), "{at}: {value} does not fit {schema}");

        if schema["properties"].is_object() {
            for (name, field) in entries(value) {
                self.see(format!("{at}.{name}"));
                self.validate(&schema["properties"][name], field, &format!("{at}.{name}"));
            }
        }
        for item in value.as_array().into_iter().flatten() {
            self.validate(&schema["items"], item, at);
        }
    }
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Code generators make a 32-bit field of an integer without a format, and an identifier of each property's name. They send
/// a default with every request, even with those that refuse the field.
#[test]
fn every_integer_has_a_format_and_every_property_a_name_in_letters() {
    let document = Document::new();
    let mut rest = vec![&document.root];
    while let Some(value) = rest.pop() {
        assert!(value.get("type").is_none() || value.get("default").is_none(), "{value}");
        assert!(value["type"] != "integer" || value["format"].is_string(), "{value}");
        for (name, _) in entries(&value["properties"]) {
            assert!(name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_'), "{name}");
        }
        rest.extend(entries(value).map(|(_, field)| field).chain(value.as_array().into_iter().flatten()));
    }
}

/// A generated Java client cannot put a `oneOf` into a URL, and throws even if the parameter is absent.
#[test]
fn every_parameter_has_one_plain_type() {
    let document = Document::new();
    let operations = entries(&document.root["paths"]).flat_map(|(_, path)| entries(path));
    for (_, operation) in operations {
        for parameter in operation["parameters"].as_array().into_iter().flatten() {
            let schema = document.resolve(&document.resolve(parameter)["schema"]);
            assert!(matches!(schema["type"].as_str(), Some("string" | "integer" | "boolean")), "{parameter}");
        }
    }
}

#[test]
fn the_schemas_and_the_server_accept_the_same_combinations_of_fields() {
    let document = Document::new();
    let samples = json!({
        "key": "k", "key_base64": "aw==", "value": "v", "value_base64": "dg==", "lease": "lock/a/1", "exists": true,
        "lease_base64": "bG9jay9hLzE=", "version": 1, "number": { "ge": 1 }, "ttl_ms": 1, "keep_ttl": true, "by": 1,
        "holder": "h", "holders": 2, "wait_ms": 1, "keep_place": false, "hold": "AAAAAAAAAAEAAQABAAZsb2NrL2EvMQ",
    });
    let schemas = &document.root["components"]["schemas"];
    let verbs = schemas["Action"]["properties"]["op"]["enum"].as_array().unwrap();
    let actions = verbs.iter().map(|op| ("Action", json!({ "op": op })));
    for (name, base) in actions.chain([("Condition", json!({})), ("Claim", json!({}))]) {
        let fields = Vec::from_iter(entries(&schemas[name]["properties"]).filter(|(field, _)| *field != "op"));
        for chosen in 0..1 << fields.len() {
            let mut object = base.clone();
            for (_, (field, _)) in fields.iter().enumerate().filter(|(bit, _)| chosen >> bit & 1 == 1) {
                object[field] = samples[field].clone();
            }
            let (path, body) = match name {
                "Action" => ("txn", json!({ "then": [object] }).to_string()),
                "Condition" => ("txn", json!({ "if": [object] }).to_string()),
                _ => ("locks/a", object.to_string()),
            };
            let request = Request::new(&format!("POST /v1/{path}")).headers(["Content-Type: application/json"]);
            let checked = check_api_request(&request.body(body).encode());
            assert_eq!(document.accepts(&schemas[name], &object), checked.is_ok(), "{object}: {checked:?}");
        }
    }
}
