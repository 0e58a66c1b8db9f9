//! Many fibers of one worker call blocking libraries at once, and wait side by side.
#![allow(clippy::unwrap_used, reason = "a test says what it expects by unwrapping it")]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use heavy_libraries::mariadb::MariaDb;
use heavy_libraries::mosquitto::Mosquitto;
use heavy_libraries::one_worker::{DELAY, FIBERS, run, wait_side_by_side};
use heavy_libraries::slow;
use isahc::ReadResponseExt;
use lettre::{Message, SmtpTransport, Transport};
use mysql::prelude::Queryable;
use native_tls::{Certificate, TlsConnector};
use rumqttc::{Client, Event, MqttOptions, Packet, QoS};
use sqlx::Connection;

#[test]
fn mysql_sleeps_in_the_server() {
    let server = MariaDb::start();
    let url = server.url();
    wait_side_by_side(move |number| {
        let mut connection = mysql::Conn::new(url.as_str())?;
        let row: Option<(i32, usize)> = connection.exec_first("SELECT SLEEP(0.5), ?", (number,))?;
        assert_eq!(row, Some((0, number)));
        Ok(())
    });
}

#[test]
fn sqlx_sleeps_in_the_server_with_a_runtime_for_each_fiber() {
    let server = MariaDb::start();
    let url = server.url();
    wait_side_by_side(move |_| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let mut connection = sqlx::MySqlConnection::connect(&url).await?;
            sqlx::query("SELECT SLEEP(0.5)").execute(&mut connection).await?;
            Ok(connection.close().await?)
        })
    });
}

#[test]
fn sqlx_sleeps_in_the_server_with_a_runtime_of_several_threads_for_all() {
    let server = MariaDb::start();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let pool = {
        let _entered = runtime.enter();
        sqlx::mysql::MySqlPoolOptions::new().max_connections(100).connect_lazy(&server.url()).unwrap()
    };
    wait_side_by_side(move |_| {
        runtime.block_on(sqlx::query("SELECT SLEEP(0.5)").execute(&pool))?;
        Ok(())
    });
}

#[test]
fn curl_gets_a_slow_page() {
    let url = format!("http://{}/", slow::http());
    wait_side_by_side(move |_| {
        let mut page = Vec::new();
        let mut request = curl::easy::Easy::new();
        request.url(&url)?;
        let mut transfer = request.transfer();
        transfer.write_function(|data| {
            page.extend_from_slice(data);
            Ok(data.len())
        })?;
        transfer.perform()?;
        drop(transfer);
        assert_eq!(page, b"slow page");
        Ok(())
    });
}

#[test]
fn native_tls_reads_a_slow_page() {
    let (address, certificate) = slow::https();
    let mut builder = TlsConnector::builder();
    builder.add_root_certificate(Certificate::from_pem(certificate.as_bytes()).unwrap());
    let connector = builder.build().unwrap();
    wait_side_by_side(move |_| {
        let mut stream = connector.connect("localhost", TcpStream::connect(address)?)?;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer)?;
        assert!(answer.ends_with(b"slow page"));
        Ok(())
    });
}

#[test]
fn lettre_sends_mail_to_a_slow_server() {
    let address = slow::smtp();
    let transport = SmtpTransport::builder_dangerous("127.0.0.1").port(address.port()).build();
    wait_side_by_side(move |number| {
        let message = Message::builder()
            .from("fiber@localhost".parse()?)
            .to("server@localhost".parse()?)
            .subject(format!("number {number}"))
            .body("hello".to_owned())?;
        transport.send(&message)?;
        Ok(())
    });
}

#[test]
fn suppaftp_gets_a_file_from_a_slow_server() {
    let address = slow::ftp();
    wait_side_by_side(move |number| {
        let name = format!("file{number}");
        let mut client = suppaftp::FtpStream::connect(address)?;
        client.login("fiber", "secret")?;
        assert_eq!(client.retr_as_buffer(&name)?.into_inner(), name.as_bytes());
        Ok(client.quit()?)
    });
}

#[test]
fn rumqttc_waits_for_a_message() {
    const TOPIC: &str = "go";

    let broker = Mosquitto::start();
    let address = broker.address();
    let connect = move |name: String| {
        let mut options = MqttOptions::new(name, address.ip().to_string(), address.port());
        options.set_keep_alive(Duration::from_secs(60));
        Client::new(options, 10)
    };
    let publisher = thread::spawn(move || {
        thread::sleep(DELAY * 2);
        let (client, mut connection) = connect("publisher".to_owned());
        // Retained: a fiber that subscribes later gets it, too.
        client.publish(TOPIC, QoS::AtLeastOnce, true, "now").unwrap();
        connection
            .iter()
            .find(|event| matches!(event, Ok(Event::Incoming(Packet::PubAck(_)))))
            .unwrap()
            .unwrap();
    });
    wait_side_by_side(move |number| {
        let (client, mut connection) = connect(format!("fiber{number}"));
        client.subscribe(TOPIC, QoS::AtLeastOnce)?;
        for event in connection.iter() {
            if let Event::Incoming(Packet::Publish(message)) = event? {
                assert_eq!(&message.payload[..], b"now");
                return Ok(());
            }
        }
        Err("the connection has ended".into())
    });
    publisher.join().unwrap();
}

#[test]
fn reqwest_gets_a_slow_page() {
    let url = format!("http://{}/", slow::http());
    let client = reqwest::blocking::Client::new();
    wait_side_by_side(move |_| {
        assert_eq!(client.get(&url).send()?.text()?, "slow page");
        Ok(())
    });
}

#[test]
fn isahc_gets_a_slow_page() {
    let url = format!("http://{}/", slow::http());
    wait_side_by_side(move |_| {
        assert_eq!(isahc::get(url.as_str())?.bytes()?, b"slow page");
        Ok(())
    });
}

/// Calls `body` on a thread after [`DELAY`].
fn later(body: impl FnOnce() + Send + 'static) {
    thread::spawn(move || {
        thread::sleep(DELAY);
        body();
    });
}

#[test]
fn futures_waits_for_a_thread() {
    wait_side_by_side(|number| {
        let (sender, receiver) = futures::channel::oneshot::channel();
        later(move || sender.send(number).unwrap());
        assert_eq!(futures::executor::block_on(receiver)?, number);
        Ok(())
    });
}

#[test]
fn a_runtime_may_be_driven_inside_block_on_of_futures() {
    let answer = futures::executor::block_on(async {
        let runtime =
            heavy_libraries::runtime::start(fiber_runtime::Runtime::builder().use_caller(true).workers(1))
                .unwrap();
        runtime.block_on(|| 42)
    });
    assert_eq!(answer, 42);
}

#[test]
fn flume_waits_for_a_thread() {
    wait_side_by_side(|number| {
        let (sender, receiver) = flume::bounded(0);
        later(move || sender.send(number).unwrap());
        assert_eq!(receiver.recv()?, number);
        Ok(())
    });
}

#[test]
fn async_channel_waits_for_a_thread() {
    wait_side_by_side(|number| {
        let (sender, receiver) = async_channel::bounded(1);
        later(move || sender.send_blocking(number).unwrap());
        assert_eq!(receiver.recv_blocking()?, number);
        Ok(())
    });
}

#[test]
fn async_io_sleeps_in_offload() {
    // It calls `epoll_wait` past libc, which would block the worker.
    let runtime = heavy_libraries::runtime::start(fiber_runtime::Runtime::builder().workers(1)).unwrap();
    let neighbour = runtime.spawn(|| fiber_runtime::time::sleep(DELAY / 10));
    let sleeper = runtime.spawn(|| {
        fiber_runtime::offload(|| async_io::block_on(async_io::Timer::after(DELAY)));
    });
    neighbour.join().unwrap();
    assert!(!sleeper.is_finished());
    sleeper.join().unwrap();
}

#[test]
fn fibers_in_block_on_of_async_io_wake_each_other() {
    // A ring: each fiber takes the number from the one before, and gives it to the next.
    let ring: Vec<_> = (0..FIBERS).map(|_| async_channel::unbounded()).collect();
    ring[0].0.try_send(0).unwrap();
    run(move |number| {
        async_io::block_on(async {
            for _ in 0..20 {
                let value: usize = ring[number].1.recv().await?;
                ring[(number + 1) % FIBERS].0.send(value + 1).await?;
            }
            Ok(())
        })
    });
}
