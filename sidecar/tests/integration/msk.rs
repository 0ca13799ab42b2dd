//! The Kafka client presents a token for Amazon MSK's IAM to a mock broker.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use decree_kafka::{Admin, Connection, Mechanism, OAuth, Sasl};

use crate::support::cloud::Cloud;
use crate::support::ports::{free_port, listen};
use crate::wait::{WAIT_TIMEOUT, until_some};

const SASL_HANDSHAKE: u8 = 17;
const API_VERSIONS: u8 = 18;
const SASL_AUTHENTICATE: u8 = 36;

#[test]
#[ignore = "needs a network namespace: cargo verify"]
fn a_token_is_signed_with_the_access_key_or_else_the_pods_identity() {
    Cloud::run(|cloud| {
        let url = presented("PERMANENT", "secret");
        assert!(url.starts_with("https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect&"));
        assert!(url.contains("X-Amz-Credential=PERMANENT%2F") && !url.contains("Security-Token"), "{url}");
        assert_eq!(cloud.requests(), 0);

        let url = presented("", "");
        assert!(url.contains("X-Amz-Credential=TEMPORARY%2F"), "{url}");
        assert!(url.contains("X-Amz-Security-Token=session&"), "{url}");
        assert_eq!(cloud.requests(), 1);
    });
}

/// The URL in the token with which a client authenticates.
fn presented(username: &str, password: &str) -> String {
    let port = free_port();
    let listener = listen(port);
    listener.set_nonblocking(true).unwrap();
    let oauth = OAuth { token_url: OAuth::aws_iam_url("eu-west-1"), ..OAuth::default() };
    let sasl = Sasl {
        mechanism: Mechanism::OAuthBearer,
        username: username.into(),
        password: password.into(),
        oauth: Some(oauth),
    };
    let connection = Connection::plain([format!("127.0.0.1:{port}")], "test").secured(None, Some(sasl));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.spawn(async move {
        let admin = Admin::open(&connection, WAIT_TIMEOUT).unwrap();
        while admin.brokers().await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    let token = until_some("a client authenticates", || read_token(listener.accept().ok()?.0));
    // This waits for librdkafka's threads, which would otherwise use OpenSSL after its cleanup at exit.
    drop(runtime);
    String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap()
}

/// Responds like a broker until the client sends its token.
fn read_token(mut stream: TcpStream) -> Option<String> {
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    loop {
        let mut length = [0; 4];
        stream.read_exact(&mut length).ok()?;
        let mut request = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut request).ok()?;
        // The correlation ID, and no error.
        let mut response = [&request[4..8], &[0, 0]].concat();
        match request[1] {
            API_VERSIONS => {
                // In version 3: a compact array of three keys with their versions, the throttle time and no tags.
                response.push(4);
                for (key, newest) in [(SASL_HANDSHAKE, 1), (API_VERSIONS, 3), (SASL_AUTHENTICATE, 1)] {
                    response.extend([0, key, 0, 0, 0, newest, 0]);
                }
                response.extend([0; 5]);
            }
            SASL_HANDSHAKE => response.extend(b"\0\0\0\x01\0\x0bOAUTHBEARER"),
            _ => {
                let text = String::from_utf8_lossy(&request);
                return Some(text.split_once("auth=Bearer ")?.1.split('\x01').next()?.to_owned());
            }
        }
        stream.write_all(&[&(response.len() as u32).to_be_bytes()[..], &response].concat()).ok()?;
    }
}
