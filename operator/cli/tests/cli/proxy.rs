//! The commands reach the Kubernetes API through the same proxy as kubectl.

use std::net::TcpListener;
use std::process::Command;

use serde_json::json;

use crate::session::until;
use crate::support::DECREE;

#[test]
fn an_exempt_server_is_reached_directly_unless_the_kubeconfig_names_a_proxy() {
    for is_explicit in [false, true] {
        let [server, proxy] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let proxy_url = format!("http://{}", proxy.local_addr().unwrap());
        let kubeconfig = json!({
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test"}}],
            "clusters": [{"name": "test", "cluster": {
                "server": format!("https://localhost:{}", server.local_addr().unwrap().port()),
                "insecure-skip-tls-verify": true,
                "proxy-url": is_explicit.then_some(&proxy_url),
            }}],
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, kubeconfig.to_string()).unwrap();
        let mut command = Command::new(DECREE);
        command.args(["check", "--kubeconfig"]).arg(file.path());
        let mut child = command.env("HTTPS_PROXY", &proxy_url).env("NO_PROXY", "localhost").spawn().unwrap();

        let expected = if is_explicit { &proxy } else { &server };
        expected.set_nonblocking(true).unwrap();
        let connection = until("a connection", || Ok(expected.accept().ok()));
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(connection.is_ok(), "explicit proxy: {is_explicit}");
    }
}
