//! Responses and their encoding.

/// One response.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) content_type: &'static str,
    pub(super) body: String,
    /// A further line of the head.
    pub(super) header: Option<&'static str>,
}

impl Response {
    /// A line of text.
    pub(super) fn text(status: u16, text: impl Into<String>) -> Self {
        let mut body = text.into();
        body.push('\n');
        Response { status, content_type: "text/plain; charset=utf-8", body, header: None }
    }

    /// A file that is compiled in.
    pub(super) fn file(content_type: &'static str, text: &str) -> Self {
        Response { status: 200, content_type, body: text.to_owned(), header: None }
    }

    /// A JSON value.
    pub(super) fn json(value: &impl serde::Serialize) -> Self {
        match serde_json::to_string(value) {
            Ok(mut body) => {
                body.push('\n');
                Response { status: 200, content_type: "application/json", body, header: None }
            }
            Err(error) => Response::text(500, format!("cannot encode: {error}")),
        }
    }

    /// The bytes on the wire.
    pub(super) fn encode(&self, with_body: bool, keep_alive: bool) -> Vec<u8> {
        let mut out = format!(
            "HTTP/1.1 {} {}\r\nContent-Type: {}\r\nContent-Length: {}\r\n",
            self.status,
            reason(self.status),
            self.content_type,
            self.body.len()
        );
        out.push_str(&format!("Date: {}\r\n", httpdate::fmt_http_date(fiber_runtime::time::date())));
        if let Some(header) = self.header {
            out.push_str(&format!("{header}\r\n"));
        }
        // The pages are of the moment and for the one who asks.
        out.push_str("Cache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\n");
        if self.content_type.starts_with("text/html") {
            // The page loads everything from this node, and runs no script that stands in it.
            out.push_str(
                "Content-Security-Policy: default-src 'self'; base-uri 'none'; frame-ancestors 'none'\r\n",
            );
        }
        // A client of HTTP/1.0 keeps the connection only if the response says so.
        out.push_str(if keep_alive { "Connection: keep-alive\r\n\r\n" } else { "Connection: close\r\n\r\n" });
        if with_body {
            out.push_str(&self.body);
        }
        out.into_bytes()
    }
}

fn reason(status: u16) -> &'static str {
    match status {
        200 => "OK",
        400 => "Bad Request",
        401 => "Unauthorized",
        404 => "Not Found",
        405 => "Method Not Allowed",
        408 => "Request Timeout",
        413 => "Content Too Large",
        431 => "Request Header Fields Too Large",
        500 => "Internal Server Error",
        501 => "Not Implemented",
        503 => "Service Unavailable",
        505 => "HTTP Version Not Supported",
        _ => "Unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_carry_their_length_and_whether_the_connection_stays() {
        let response = Response::text(200, "ok");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        let kept = text(response.encode(true, true));
        assert!(kept.starts_with("HTTP/1.1 200 OK\r\n") && kept.ends_with("\r\n\r\nok\n"), "{kept}");
        assert!(
            kept.contains("Content-Length: 3\r\n") && kept.contains("Connection: keep-alive\r\n"),
            "{kept}"
        );
        let date = kept.lines().find_map(|line| line.strip_prefix("Date: ")).unwrap();
        assert!(httpdate::parse_http_date(date).unwrap().elapsed().unwrap().as_secs() < 60, "{date}");
        let closed = text(response.encode(false, false));
        assert!(closed.ends_with("Connection: close\r\n\r\n"), "{closed}");
        assert!(closed.contains("Content-Length: 3\r\n"), "a HEAD tells the length of the GET: {closed}");
    }
}
