//! Which page is where.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use kv_node::auth::users::Admission;
use kv_process::metrics::{fibers, process};
use kv_protocol::command::{Member, NodeStatus};

use super::host;
use super::login::{Guard, challenge};
use super::request::{Method, Request};
use super::response::Response;
use crate::api::NodeApi;

/// The data from which the pages are made.
pub(super) struct Pages {
    pub(super) node: Arc<NodeApi>,
    pub(super) guard: Guard,
}

type Page = fn(&Pages) -> Response;

const PAGES: &[(&str, Page)] = &[
    ("/", Pages::dashboard),
    ("/overview", |pages| Response::json(&pages.node.dashboard_overview())),
    ("/history", |pages| Response::json(&pages.node.dashboard_history())),
    ("/verdict", |pages| Response::json(&pages.node.verdict())),
    ("/cluster", |pages| Response::json(&pages.node.member_states())),
    ("/shards", |pages| Response::json(&pages.node.shards())),
    ("/metrics", Pages::metrics),
    ("/livez", |_| Response::text(200, "ok")),
    ("/readyz", Pages::ready),
    ("/status", Pages::status),
    ("/version", |_| {
        Response::json(&serde_json::json!({ "name": "kvserver", "version": env!("CARGO_PKG_VERSION") }))
    }),
];

/// The pages that need a login if the store has a password. Scripts and probes read the others.
const GUARDED: &[&str] = &["/", "/overview", "/history"];

/// The pages that other machines get in protected mode, too.
const PROBES: &[&str] = &["/livez", "/readyz"];

/// The pages that need the users or the map of the shards, which a witness does not have.
const NEED_DATA: &[&str] = &["/overview", "/history", "/shards"];

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// What the dashboard loads: path, content type and text.
const FILES: &[(&str, &str, &str)] = &[
    ("/dashboard/icon.svg", "image/svg+xml", include_str!("dashboard/icon.svg")),
    ("/dashboard/style.css", "text/css; charset=utf-8", include_str!("dashboard/style.css")),
    ("/dashboard/main.js", SCRIPT, include_str!("dashboard/main.js")),
    ("/dashboard/witness.js", SCRIPT, include_str!("dashboard/witness.js")),
    ("/dashboard/polling.js", SCRIPT, include_str!("dashboard/polling.js")),
    ("/dashboard/patch.js", SCRIPT, include_str!("dashboard/patch.js")),
    ("/dashboard/summary.js", SCRIPT, include_str!("dashboard/summary.js")),
    ("/dashboard/tables.js", SCRIPT, include_str!("dashboard/tables.js")),
    ("/dashboard/plot.js", SCRIPT, include_str!("dashboard/plot.js")),
    ("/dashboard/text.js", SCRIPT, include_str!("dashboard/text.js")),
];

impl Pages {
    /// The answer to a request.
    pub(super) fn answer(&self, request: &Request, peer: SocketAddr) -> Response {
        let path = &*request.path;
        if !PROBES.contains(&path)
            && let Err(reason) = self.node.auth().admit_to_http(peer.ip())
        {
            return Response::text(403, reason);
        }
        if !PROBES.contains(&path) && !self.answers_to(&request.host) {
            return Response::text(403, host::REFUSAL);
        }
        if NEED_DATA.contains(&path) && self.node.is_witness() {
            return Response::text(404, "this node is a witness: a data node has this page");
        }
        // The page of a witness shows only what needs no login.
        if GUARDED.contains(&path) && !self.node.is_witness() {
            match self.guard.check(&self.node, request.login.as_ref(), peer) {
                Admission::Refused => return challenge(request.login.as_ref()),
                // The page itself has no figures, and shows `/verdict` meanwhile.
                Admission::Undecided if path != "/" => {
                    return Response::text(
                        503,
                        "this node cannot check the login now: no leader reports the users",
                    );
                }
                Admission::Undecided | Admission::Admitted => {}
            }
        }
        let page = PAGES.iter().find(|(known, _)| *known == path);
        let file = FILES.iter().find(|(known, ..)| *known == path);
        match (request.method, page, file) {
            (_, None, None) => {
                let known: Vec<&str> = PAGES.iter().map(|(path, _)| *path).collect();
                Response::text(404, format!("not found; there are {}", known.join(" ")))
            }
            (Method::Get | Method::Head, Some((_, page)), _) => page(self),
            (Method::Get | Method::Head, _, Some((_, content_type, text))) => {
                Response::file(content_type, text)
            }
            (Method::Other, ..) => Response {
                header: Some("Allow: GET, HEAD"),
                ..Response::text(405, "only GET and HEAD are answered here")
            },
        }
    }

    /// With TLS, the browser itself refuses a name that the certificate lacks.
    fn answers_to(&self, host: &str) -> bool {
        let settings = self.node.settings();
        settings.has_tls()
            || host::is_trusted(host, settings.advertised.values().map(|node| &node.host[..]))
            || self.node.auth().needs_password()
    }

    fn dashboard(&self) -> Response {
        let page = if self.node.is_witness() {
            include_str!("witness.html")
        } else {
            include_str!("dashboard/index.html")
        };
        Response::file(HTML, page)
    }

    fn status(&self) -> Response {
        #[derive(serde::Serialize)]
        struct Page {
            #[serde(flatten)]
            status: NodeStatus,
            is_witness: bool,
            witnesses: Vec<Member>,
            shortage: kv_node::members::Shortage,
            warnings: Vec<String>,
            failing_jobs: BTreeMap<&'static str, String>,
        }
        Response::json(&Page {
            status: self.node.status(),
            is_witness: self.node.is_witness(),
            witnesses: self.node.witnesses(),
            shortage: self.node.shortage(),
            warnings: self.node.warnings(),
            failing_jobs: self.node.failing_jobs(),
        })
    }

    fn metrics(&self) -> Response {
        let mut body = String::with_capacity(256 << 10);
        self.node.metrics(&mut body);
        fibers::encode(&mut body);
        process::encode(&mut body);
        Response { status: 200, content_type: "text/plain; version=0.0.4; charset=utf-8", body, header: None }
    }

    fn ready(&self) -> Response {
        match self.node.ready() {
            Ok(()) => Response::text(200, "ok"),
            Err(reason) => Response::text(503, format!("not ready: {reason}")),
        }
    }
}
