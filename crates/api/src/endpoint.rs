//! A route as the router, the authorization and the OpenAPI document see it.
//!
//! The table of routes in `mainstay_api_types::routes` calls the builder methods of [`Endpoint`] by
//! name, as the reply and the options of each row.

pub use mainstay_api_types::request::Method;
use mainstay_model::role::Role;
use utoipa::{
    ToSchema,
    openapi::{ArrayBuilder, ObjectBuilder, Ref, RefOr, Schema, Type, schema::SchemaType},
};

/// Who can use a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouteAccess {
    /// At least this role in the project.
    Role(Role),
    /// An administrator of the installation.
    Administrator,
    /// Any signed-in user or API token.
    Known,
    /// No authentication, as for signing in.
    Open,
}

pub const VIEWER: RouteAccess = RouteAccess::Role(Role::Viewer);
pub const OPERATOR: RouteAccess = RouteAccess::Role(Role::Operator);
pub const ADMIN: RouteAccess = RouteAccess::Role(Role::Admin);
pub const OWNER: RouteAccess = RouteAccess::Role(Role::Owner);
pub const ADMINISTRATOR: RouteAccess = RouteAccess::Administrator;
pub const KNOWN: RouteAccess = RouteAccess::Known;
pub const OPEN: RouteAccess = RouteAccess::Open;

#[derive(Clone)]
pub struct Endpoint {
    pub method: Method,
    /// Path below `/api/v1`, with placeholders such as `{id}`.
    pub path: &'static str,
    /// Operation ID in OpenAPI and action in the audit log.
    pub id: String,
    pub summary: &'static str,
    pub need: RouteAccess,
    /// The HTTP status of a successful response.
    pub status: u16,
    pub body: Option<RefOr<Schema>>,
    pub reply: Option<RefOr<Schema>>,
    /// Names and descriptions of the query parameters in addition to `project`. Others are refused.
    pub query: Vec<(&'static str, &'static str)>,
    /// Media type of the response.
    pub media: &'static str,
    /// Description of `If-Match`, if the route accepts it.
    pub precondition: Option<&'static str>,
    /// Whether requests are recorded in the audit log. Reads are recorded only if they return
    /// secrets.
    pub audited: bool,
    /// Whether the request body is left out of the audit log, as users may enter a password in the
    /// wrong field.
    pub discreet: bool,
    /// Whether a token that is limited to copies can use the route. The handler then has to keep it
    /// to its own copies.
    pub allows_copy_tokens: bool,
    /// For each type that the route uses, the function that builds its schemas. The schemas of all
    /// routes would take much memory, and only the document needs them.
    pub schemas: Vec<fn() -> Schemas>,
}

/// Schemas by name.
type Schemas = Vec<(String, RefOr<Schema>)>;

fn schemas_of<T: ToSchema>() -> Schemas {
    let mut schemas = vec![];
    T::schemas(&mut schemas);
    schemas.push((T::name().into_owned(), T::schema()));
    schemas
}

fn schema_ref<T: ToSchema>() -> RefOr<Schema> {
    RefOr::Ref(Ref::from_schema_name(T::name()))
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_string();
    words.fold(first, |id, word| format!("{id}{}{}", word[..1].to_uppercase(), &word[1..]))
}

impl Endpoint {
    pub fn new(
        method: Method,
        path: &'static str,
        name: &str,
        summary: &'static str,
        need: RouteAccess,
    ) -> Self {
        let row = Endpoint {
            method,
            path,
            id: camel_case(name),
            summary,
            need,
            status: 200,
            body: None,
            reply: None,
            query: vec![],
            media: "application/json",
            precondition: None,
            audited: method != Method::Get,
            discreet: false,
            allows_copy_tokens: false,
            schemas: vec![],
        };
        row.add_schema::<mainstay_api_types::Problem>()
    }
    /// Adds the schema of `T`, and those of the types in it, to the document.
    fn add_schema<T: ToSchema>(mut self) -> Self {
        self.schemas.push(schemas_of::<T>);
        self
    }
    pub fn body<T: ToSchema>(mut self) -> Self {
        self.body = Some(schema_ref::<T>());
        self.add_schema::<T>()
    }
    pub fn reply<T: ToSchema>(mut self) -> Self {
        self.reply = Some(schema_ref::<T>());
        self.add_schema::<T>()
    }
    /// The response opens a WebSocket to a console.
    pub fn console(self) -> Self {
        Endpoint {
            status: 101,
            ..self
                .reply::<mainstay_api_types::ConsoleOutput>()
                .add_schema::<mainstay_api_types::ConsoleInput>()
        }
    }
    pub fn file(self) -> Self {
        self.media("application/octet-stream")
    }
    pub fn created<T: ToSchema>(self) -> Self {
        Endpoint { status: 201, ..self.reply::<T>() }
    }
    pub fn no_content(self) -> Self {
        Endpoint { status: 204, ..self }
    }
    /// The response is 202 with the operation.
    pub fn operation(self) -> Self {
        Endpoint { status: 202, ..self.reply::<mainstay_api_types::Operation>() }
    }
    pub fn list<T: ToSchema>(mut self) -> Self {
        let next =
            ObjectBuilder::new().schema_type(SchemaType::from_iter([Type::String, Type::Null]));
        let next = next.description(Some(
            "Cursor of the next page, to send as `cursor`. `null` on the last page.",
        ));
        let items =
            ArrayBuilder::new().items(schema_ref::<T>()).description(Some("Objects on this page."));
        let list = ObjectBuilder::new()
            .property("items", items)
            .property("next", next)
            .required("items")
            .required("next");
        self.reply = Some(list.into());
        self.query(&[
            ("limit", "Maximum number of objects on a page, 1 to 500. Default: 100."),
            ("cursor", "Value of `next` on the previous page."),
        ])
        .add_schema::<T>()
    }
    pub fn query(mut self, query: &[(&'static str, &'static str)]) -> Self {
        self.query.extend_from_slice(query);
        self
    }
    /// As `query`, but the document lists these parameters first.
    pub fn leading_query(self, query: &[(&'static str, &'static str)]) -> Self {
        Endpoint { query: [query, self.query.as_slice()].concat(), ..self }
    }
    /// Accepts `?dry_run=true`.
    pub fn dry(self) -> Self {
        self.query(&[("dry_run", "`true` returns the plan with status 200 and changes nothing.")])
            .add_schema::<mainstay_api_types::Plan>()
    }
    /// Accepts `?allow_data_loss=true`, which the handler gets with its caller.
    pub fn lossy(self) -> Self {
        self.query(&[(
            "allow_data_loss",
            "`true` accepts the loss of rows or messages that only a running server has, such as those of unlogged or MEMORY tables. \
             Without it, such a request is refused with the code `would_lose_data`.",
        )])
    }
    /// Accepts `If-Match` with the ETag of the object.
    pub fn guarded(self) -> Self {
        self.precondition("ETag of the object as you last read it. The request fails with 412 if the object has changed since then.")
    }
    pub fn precondition(self, meaning: &'static str) -> Self {
        Endpoint { precondition: Some(meaning), ..self }
    }
    /// The response is not JSON.
    pub fn media(self, media: &'static str) -> Self {
        Endpoint { media, ..self }
    }
    pub fn http_method(&self) -> axum::http::Method {
        match self.method {
            Method::Get => axum::http::Method::GET,
            Method::Post => axum::http::Method::POST,
            Method::Put => axum::http::Method::PUT,
            Method::Patch => axum::http::Method::PATCH,
            Method::Delete => axum::http::Method::DELETE,
        }
    }
    /// Whether the route accepts this query parameter. Every route accepts `project`.
    pub fn takes(&self, parameter: &str) -> bool {
        parameter == "project" || self.query.iter().any(|(name, _)| *name == parameter)
    }
    /// Records the request in the audit log, even if it only reads.
    pub fn audited(self) -> Self {
        Endpoint { audited: true, ..self }
    }
    /// Leaves the request body out of the audit log.
    pub fn discreet(self) -> Self {
        Endpoint { discreet: true, ..self }
    }
    /// Allows tokens that are limited to copies of a cluster.
    pub fn for_copies(self) -> Self {
        Endpoint { allows_copy_tokens: true, ..self }
    }
    /// Leaves the request out of the audit log, even if it is not a GET.
    pub fn silent(self) -> Self {
        Endpoint { audited: false, ..self }
    }
}

/// The routes of one object type.
pub struct Noun {
    pub name: &'static str,
    pub endpoints: Vec<Endpoint>,
}
