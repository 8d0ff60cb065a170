//! Route registration and the OpenAPI document.

use std::collections::BTreeMap;

use axum::Router;
use axum::handler::Handler;
use axum::routing::{MethodFilter, on};
use http::Method;
use kvorum_auth::Privilege;
use schemars::r#gen::SchemaSettings;
use schemars::schema::Schema;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::app::App;
use super::body;
use super::schema;

/// A media type, and the function that registers the body's schema and returns a reference to it.
type Content = (&'static str, fn(&mut SchemaGenerator) -> Schema);

/// A method of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Get,
    Put,
    Post,
    Patch,
    Delete,
}

impl Verb {
    const fn filter(self) -> MethodFilter {
        match self {
            Verb::Get => MethodFilter::GET,
            Verb::Put => MethodFilter::PUT,
            Verb::Post => MethodFilter::POST,
            Verb::Patch => MethodFilter::PATCH,
            Verb::Delete => MethodFilter::DELETE,
        }
    }

    const fn method(self) -> Method {
        match self {
            Verb::Get => Method::GET,
            Verb::Put => Method::PUT,
            Verb::Post => Method::POST,
            Verb::Patch => Method::PATCH,
            Verb::Delete => Method::DELETE,
        }
    }
}

/// The OpenAPI description of a route.
#[derive(Clone, Debug)]
pub struct Doc {
    summary: &'static str,
    parameters: Vec<(&'static str, &'static str, &'static str)>,
    takes: Vec<Content>,
    answers: Content,
}

impl Doc {
    /// A route that does what `summary` says and answers a JSON object.
    pub fn new(summary: &'static str) -> Doc {
        let answers = content_of::<schema::Object>("application/json");
        Doc { summary, parameters: Vec::new(), takes: Vec::new(), answers }
    }

    /// It understands a query parameter.
    pub fn query(mut self, name: &'static str, meaning: &'static str) -> Doc {
        self.parameters.push(("query", name, meaning));
        self
    }

    /// It understands a request header.
    pub fn header(mut self, name: &'static str, meaning: &'static str) -> Doc {
        self.parameters.push(("header", name, meaning));
        self
    }

    /// Declares a request body of type `T`.
    pub fn takes<T: JsonSchema>(mut self, media: &'static str) -> Doc {
        self.takes.push(content_of::<T>(media));
        self
    }

    /// Declares a response body of type `T`.
    pub fn answers<T: JsonSchema>(mut self, media: &'static str) -> Doc {
        self.answers = content_of::<T>(media);
        self
    }

    fn operation(&self, path: &str, schemas: &mut SchemaGenerator) -> Value {
        let mut parameters: Vec<Value> = path_parameters(path)
            .map(|name| parameter("path", name, "Percent-encoded.", true))
            .collect();
        let named = self.parameters.iter();
        parameters.extend(named.map(|(place, name, text)| parameter(place, name, text, false)));
        let problem = content_of::<body::Problem>("application/problem+json");
        let mut operation = json!({
            "summary": self.summary,
            "parameters": parameters,
            "responses": {
                "200": {
                    "description": "Done.",
                    "content": content(&[self.answers], schemas),
                },
                "default": {
                    "description": "The request failed, or its outcome is unknown.",
                    "content": content(&[problem], schemas),
                },
            },
        });
        if let (Value::Object(fields), false) = (&mut operation, self.takes.is_empty()) {
            let bodies = content(&self.takes, schemas);
            fields.insert("requestBody".to_owned(), json!({ "required": true, "content": bodies }));
        }
        operation
    }
}

fn path_parameters(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
}

fn parameter(place: &str, name: &str, text: &str, required: bool) -> Value {
    json!({
        "in": place,
        "name": name,
        "description": text,
        "required": required,
        "schema": { "type": "string" },
    })
}

fn security_schemes() -> Value {
    json!({
        "basic": { "type": "http", "scheme": "basic", "description": "User name and password." },
        "bearer": {
            "type": "http",
            "scheme": "bearer",
            "description": "A kvorum token, or a JWT of the configured identity provider.",
        },
        "mutualTLS": { "type": "mutualTLS", "description": "A user's client certificate." },
    })
}

fn content(bodies: &[Content], schemas: &mut SchemaGenerator) -> Value {
    bodies.iter().map(|(media, schema)| (*media, json!({ "schema": schema(schemas) }))).collect()
}

fn content_of<T: JsonSchema>(media: &'static str) -> Content {
    (media, SchemaGenerator::subschema_for::<T>)
}

/// The privilege that each route needs, by its path pattern.
#[derive(Debug, Default)]
pub struct Privileges(BTreeMap<&'static str, Vec<(Method, Privilege)>>);

impl Privileges {
    /// What a request needs. `path` is the pattern that it has matched, if any.
    pub fn of(&self, method: &Method, path: Option<&str>) -> Privilege {
        let Some(path) = path else { return Privilege::User };
        let routes = self.0.get(path).map_or(&[][..], Vec::as_slice);
        let find = |wanted: &Method| routes.iter().find(|(method, _)| method == wanted);
        // HEAD runs the handler of GET. Any other method without a route only gets 405.
        let route = find(method).or_else(|| find(&Method::GET)).or(routes.first());
        route.map_or(Privilege::Admin, |(_, privilege)| *privilege)
    }
}

/// Collects the routes.
#[derive(Debug)]
pub struct Api {
    router: Router<App>,
    privileges: Privileges,
    paths: Map<String, Value>,
    schemas: SchemaGenerator,
}

impl Api {
    pub fn new() -> Api {
        let mut settings = SchemaSettings::draft2019_09();
        settings.definitions_path = "#/components/schemas/".into();
        Api {
            router: Router::new(),
            privileges: Privileges::default(),
            paths: Map::new(),
            schemas: settings.into_generator(),
        }
    }

    /// Adds a route that is open to all and meant for people, so that the document does not have it.
    pub fn page<H: Handler<T, App>, T: 'static>(self, path: &'static str, handler: H) -> Api {
        self.register(Verb::Get, path, Privilege::Nothing, handler)
    }

    fn register<H, T>(
        mut self,
        verb: Verb,
        path: &'static str,
        privilege: Privilege,
        handler: H,
    ) -> Api
    where
        H: Handler<T, App>,
        T: 'static,
    {
        self.router = self.router.route(path, on(verb.filter(), handler));
        self.privileges.0.entry(path).or_default().push((verb.method(), privilege));
        self
    }

    /// Adds a route, the privilege that it needs and its documentation.
    pub fn route<H, T>(
        mut self,
        verb: Verb,
        path: &'static str,
        privilege: Privilege,
        handler: H,
        doc: &Doc,
    ) -> Api
    where
        H: Handler<T, App>,
        T: 'static,
    {
        let methods = self.paths.entry(path).or_insert_with(|| Value::Object(Map::new()));
        if let Value::Object(methods) = methods {
            let method = verb.method();
            let mut operation = doc.operation(path, &mut self.schemas);
            if let (Value::Object(fields), Privilege::Nothing) = (&mut operation, privilege) {
                fields.insert("security".to_owned(), json!([]));
            }
            methods.insert(method.as_str().to_ascii_lowercase(), operation);
        }
        self.register(verb, path, privilege, handler)
    }

    /// The router, the privileges and the OpenAPI document of everything that was added.
    pub fn finish(self, login_required: bool) -> (Router<App>, Privileges, Value) {
        let mut security =
            vec![json!({ "basic": [] }), json!({ "bearer": [] }), json!({ "mutualTLS": [] })];
        if !login_required {
            security.push(json!({}));
        }
        let schemas = self.schemas.definitions();
        let document = json!({
            "openapi": "3.1.0",
            "info": {
                "title": "kvorum",
                "version": env!("CARGO_PKG_VERSION"),
                "description": "Data and state of a kvorum node.",
                "license": { "name": "MIT OR Apache-2.0" },
            },
            "paths": self.paths,
            "security": security,
            "components": { "schemas": schemas, "securitySchemes": security_schemes() },
        });
        (self.router, self.privileges, document)
    }
}
