//! The code for schemas whose names collide in Rust.

use crate::support::*;
use fiber_rpc::{CallContext, Dispatch, Server, Service, Status};
use prost::Message;

mod schema {
    #![allow(warnings, missing_docs, unreachable_pub, clippy::all)]
    fiber_rpc::include_proto!("moon.collisions");
}

use schema::{C, Game, GameClient_, GameServer_, HttpHeader2, http_header_2};

struct Names;

macro_rules! reply_with_own_name {
    ($($method:ident)*) => {$(
        fn $method(&self, _: &CallContext, _: C) -> Result<C, Status> {
            Ok(C { text: stringify!($method).to_owned() })
        }
    )*};
}

impl Game for Names {
    reply_with_own_name!(new dispatch get_url get_url_ r#type type_async);

    fn dispatch_(&self, _: &str) -> Dispatch {
        Dispatch::Inline
    }
}

#[test]
fn generated_names_give_way_and_each_call_reaches_its_method() {
    simulate(|| {
        let service = GameServer_::new(Names);
        assert_eq!(Service::dispatch(&service, "New"), Dispatch::Inline);
        let server = Server::builder().service(service).bind(any_address()).unwrap().spawn();
        let client = GameClient_::new_(channel(&server));
        let request = C::default();
        assert_eq!(client.new(&request, soon()).unwrap().text, "new");
        assert_eq!(client.dispatch(&request, soon()).unwrap().text, "dispatch");
        assert_eq!(client.get_url(&request, soon()).unwrap().text, "get_url");
        assert_eq!(client.get_url_async_(&request, soon()).wait().unwrap().text, "get_url_");
        assert_eq!(client.type_async(&request, soon()).unwrap().text, "type_async");
        assert_eq!(client.type_async_(&request, soon()).wait().unwrap().text, "r#type");
        let raw = client.channel().call("moon.collisions.Game", "GetUrl", Default::default(), soon());
        assert_eq!(C::decode(raw.unwrap()).unwrap().text, "get_url_");
    });
}

#[test]
fn numbered_fields_keep_their_tags_types_and_defaults() {
    let header = HttpHeader2 {
        part: Some(http_header_2::Part {}),
        id_2: Some(1),
        id_3: Some(http_header_2::Id3::Url2(2)),
        ..HttpHeader2::default()
    };
    assert_eq!(header.encode_to_vec(), [1 << 3 | 2, 0, 6 << 3, 1, 8 << 3, 2]);
    assert_eq!(header.unit(), http_header_2::Unit::Mb2);
}
