//! The OpenAPI document, and a page that shows it without loading anything from other servers.

pub mod bounds;
pub mod descriptions;
pub mod enums;

use crate::{
    endpoint::{Endpoint, Method, Noun, RouteAccess},
    shared::{ApiState, BASE},
    table,
};
use axum::{Router, body::Bytes, http::header, routing::get};
use std::sync::LazyLock;
use utoipa::openapi::{
    ComponentsBuilder, ContentBuilder, HttpMethod, Info, OpenApi, OpenApiBuilder, PathItem, Paths,
    Ref, RefOr, Required, ResponseBuilder,
    path::{OperationBuilder, Parameter, ParameterBuilder, ParameterIn},
    request_body::RequestBodyBuilder,
    schema::{ObjectBuilder, Type},
    security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme},
};

/// Built once: it does not change while the process runs.
static DOCUMENT: LazyLock<Bytes> =
    LazyLock::new(|| serde_json::to_vec(&document(&table::nouns())).unwrap_or_default().into());

const JSON: &str = "application/json";
const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

pub fn router() -> Router<ApiState> {
    let file = |kind: &'static str, text: &'static str| {
        get(async move || ([(header::CONTENT_TYPE, kind)], text))
    };
    Router::new()
        .route(
            "/api/v1/openapi.json",
            get(async || ([(header::CONTENT_TYPE, "application/json")], DOCUMENT.clone())),
        )
        .route("/api/docs", file(HTML, include_str!("docs/page.html")))
        .route("/api/docs/page.js", file(SCRIPT, include_str!("docs/page.js")))
        .route("/api/docs/page.css", file(STYLE, include_str!("docs/page.css")))
}

pub fn document(nouns: &[Noun]) -> OpenApi {
    let mut paths = Paths::new();
    let mut components = ComponentsBuilder::new()
        .security_scheme("token", SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)));
    let mut schemas = std::collections::BTreeMap::new();
    for noun in nouns {
        for e in &noun.endpoints {
            let item = PathItem::new(method(e.method), operation(noun.name, e));
            match paths.paths.entry(format!("{BASE}{}", e.path)) {
                std::collections::btree_map::Entry::Occupied(mut o) => {
                    o.get_mut().merge_operations(item)
                }
                std::collections::btree_map::Entry::Vacant(v) => drop(v.insert(item)),
            }
            schemas.extend(e.schemas.iter().flat_map(|build| build()));
        }
    }
    bounds::apply(&mut schemas);
    enums::apply(&mut schemas);
    for (name, schema) in schemas {
        components = components.schema(name, schema);
    }
    let mut info = Info::new("Mainstay", env!("CARGO_PKG_VERSION"));
    info.description = Some(
        "Managed database clusters on your own machines. Times are RFC 3339 in UTC, sizes are in bytes and durations in seconds.".into(),
    );
    OpenApiBuilder::new().info(info).paths(paths).components(Some(components.build())).build()
}

fn method(m: Method) -> HttpMethod {
    match m {
        Method::Get => HttpMethod::Get,
        Method::Post => HttpMethod::Post,
        Method::Put => HttpMethod::Put,
        Method::Patch => HttpMethod::Patch,
        Method::Delete => HttpMethod::Delete,
    }
}

/// The operation IDs of the restores, whose handlers require the role admin to replace data.
const REPLACING: [&str; 2] = ["restoreGroup", "runRestore"];

/// Returns the route's description, followed by who can use the route.
fn describe(e: &Endpoint) -> String {
    let need = match e.need {
        RouteAccess::Role(r) if REPLACING.contains(&e.id.as_str()) => {
            format!("Requires the role `{}`, or `admin` to replace data.", r.as_str())
        }
        RouteAccess::Role(r) => format!("Requires the role `{}`.", r.as_str()),
        RouteAccess::Administrator => "Requires an administrator of the installation.".into(),
        RouteAccess::Known => "Requires a signed-in user or an API token.".into(),
        RouteAccess::Open => "Requires no authentication, but the header `x-mainstay-csrf`.".into(),
    };
    let limited = if e.allows_copy_tokens {
        " A token that is limited to copies can also use it, within its limits."
    } else {
        ""
    };
    format!("{} {need}{limited}", descriptions::of(&e.id)).trim_start().to_string()
}

/// Builds the document's entry for one route: its parameters, its request body and its responses.
fn operation(noun: &str, e: &Endpoint) -> utoipa::openapi::path::Operation {
    let description = describe(e);
    let mut op = OperationBuilder::new()
        .operation_id(Some(e.id.as_str()))
        .tag(noun)
        .summary(Some(e.summary))
        .description(Some(description));
    op = op.security(SecurityRequirement::new("token", Vec::<String>::new()));
    for name in e.path.split('/').filter_map(|s| s.strip_prefix('{')?.strip_suffix('}')) {
        op = op.parameter(parameter(name, ParameterIn::Path, "ID or name."));
    }
    op = op.parameter(parameter(
        "project",
        ParameterIn::Query,
        "ID or name of the project. Default: the API token's project, otherwise the project `default`.",
    ));
    for (name, description) in &e.query {
        op = op.parameter(parameter(name, ParameterIn::Query, description));
    }
    if e.method == Method::Post {
        op = op.parameter(parameter(
            "Idempotency-Key",
            ParameterIn::Header,
            "A unique key that you choose. A retry with the same key returns the first response and does not repeat the action.",
        ));
    }
    if let Some(meaning) = e.precondition {
        op = op.parameter(parameter("If-Match", ParameterIn::Header, meaning));
    }
    if let Some(body) = &e.body {
        let content = ContentBuilder::new().schema(Some(body.clone())).build();
        op = op.request_body(Some(
            RequestBodyBuilder::new().content("application/json", content).build(),
        ));
    }
    let mut reply = ResponseBuilder::new().description("Success");
    if let Some(schema) = &e.reply {
        reply = reply.content(e.media, ContentBuilder::new().schema(Some(schema.clone())).build());
    }
    // A response without a schema may have several media types, separated by commas.
    if e.reply.is_none() && e.media != JSON {
        for media in e.media.split(", ") {
            let text = ObjectBuilder::new().schema_type(if media == JSON {
                Type::Array
            } else {
                Type::String
            });
            reply = reply.content(media, ContentBuilder::new().schema(Some(text.build())).build());
        }
    }
    if e.takes("dry_run") {
        let plan = ContentBuilder::new().schema(Some(Ref::from_schema_name("Plan"))).build();
        op = op.response(
            "200",
            ResponseBuilder::new()
                .description("Plan of the dry run")
                .content("application/json", plan)
                .build(),
        );
    }
    let problem =
        ContentBuilder::new().schema(Some(RefOr::Ref(Ref::from_schema_name("Problem")))).build();
    op.response(e.status.to_string(), reply.build())
        .response(
            "default",
            ResponseBuilder::new()
                .description("Error")
                .content("application/problem+json", problem)
                .build(),
        )
        .build()
}

fn parameter(name: &str, place: ParameterIn, description: &str) -> Parameter {
    let required = if place == ParameterIn::Path { Required::True } else { Required::False };
    let schema = ObjectBuilder::new().schema_type(Type::String).pattern(bounds::of_parameter(name));
    ParameterBuilder::new()
        .name(name)
        .parameter_in(place)
        .required(required)
        .description(Some(description))
        .schema(Some(schema))
        .build()
}
