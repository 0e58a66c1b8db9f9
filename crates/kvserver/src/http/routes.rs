//! Which page is where.

use std::sync::Arc;

use super::request::Method;
use super::response::Response;
use crate::command::{Backend, NodeStatus};
use crate::metrics::{fibers, process};

/// The data from which the pages are made.
pub(super) struct Pages {
    pub(super) backend: Arc<dyn Backend>,
}

type Page = fn(&Pages) -> Response;

const PAGES: &[(&str, Page)] = &[
    ("/", |_| Response::html(include_str!("dashboard.html"))),
    ("/cluster", |pages| Response::json(&pages.backend.cluster())),
    ("/metrics", Pages::metrics),
    ("/livez", |_| Response::text(200, "ok")),
    ("/readyz", Pages::ready),
    ("/status", Pages::status),
    ("/version", |_| {
        Response::json(
            &serde_json::json!({ "name": env!("CARGO_PKG_NAME"), "version": env!("CARGO_PKG_VERSION") }),
        )
    }),
];

impl Pages {
    /// The answer to a request.
    pub(super) fn answer(&self, method: Method, path: &str) -> Response {
        let Some((_, page)) = PAGES.iter().find(|(known, _)| *known == path) else {
            let known: Vec<&str> = PAGES.iter().map(|(path, _)| *path).collect();
            return Response::text(404, format!("not found; there are {}", known.join(" ")));
        };
        match method {
            Method::Get | Method::Head => page(self),
            Method::Other => Response {
                allow: Some("GET, HEAD"),
                ..Response::text(405, "only GET and HEAD are answered here")
            },
        }
    }

    fn status(&self) -> Response {
        #[derive(serde::Serialize)]
        struct Page {
            #[serde(flatten)]
            status: NodeStatus,
            warnings: Vec<String>,
        }
        Response::json(&Page { status: self.backend.status(), warnings: self.backend.warnings() })
    }

    fn metrics(&self) -> Response {
        let mut body = String::with_capacity(16 * 1024);
        self.backend.metrics(&mut body);
        fibers::encode(&mut body);
        process::encode(&mut body);
        Response { status: 200, content_type: "text/plain; version=0.0.4; charset=utf-8", body, allow: None }
    }

    fn ready(&self) -> Response {
        match self.backend.ready() {
            Ok(()) => Response::text(200, "ok"),
            Err(reason) => Response::text(503, format!("not ready: {reason}")),
        }
    }
}
