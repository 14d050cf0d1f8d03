//! Calls to programs that carry data both ways.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixListener;
use std::thread;
use std::time::Duration;

use gossipd::api::{CallRequest, EndpointSpec, EndpointsRequest, SOCKET_LABEL, TWO_WAY_MARK};
use gossipd::client::Client;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::harness::{Node, start_cluster};
use crate::networks::attach;

/// Starts the program `count` on a node. At the end of its input, it answers with the first byte and the number of bytes.
async fn start_count(node: &Node) -> Client {
    let path = node.dir().join("count");
    let listener = UnixListener::bind(&path).unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            thread::spawn(move || {
                let mut input = Vec::new();
                let _ = stream.read_to_end(&mut input);
                let _ = write!(stream, "{} {}", input[0], input.len());
            });
        }
    });
    let (task, labels) = (Some("count".to_owned()), [(SOCKET_LABEL.to_owned(), path.display().to_string())].into());
    let request =
        EndpointsRequest { set: vec![EndpointSpec { task, labels, ..Default::default() }], ..Default::default() };
    let client = Client::connect(&node.socket()).await.unwrap();
    client.set_endpoints("web", &request, None).await.unwrap();
    client
}

#[tokio::test]
async fn two_way_calls_pass_on_input_and_its_end_for_managers_only_and_leave_room_for_other_calls() {
    let nodes = start_cluster(&["one", "two"]);
    attach(&[&nodes[0], &nodes[1]]);
    let (manager, worker) = (start_count(&nodes[0]).await, start_count(&nodes[1]).await);
    let request = CallRequest { task: "count".to_owned(), request: "hi".to_owned() };
    for node in ["one", "two"] {
        let (mut connection, mut answer) = (manager.call_two_way(node, &request).await.unwrap(), String::new());
        connection.write_all(&vec![0; 5_000_000]).await.unwrap();
        connection.shutdown().await.unwrap();
        connection.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer, format!("{TWO_WAY_MARK} 5000003"));
        let refusal = worker.call_two_way(node, &request).await.unwrap_err().to_string();
        assert!(refusal.contains("only managers"), "{refusal}");
    }
    let reader = manager.clone().acting_for(64_001, 64_001);
    assert!(reader.call_two_way("two", &request).await.unwrap_err().to_string().contains("may read"));

    let mut open = Vec::new();
    let refusal = loop {
        match manager.call_two_way("two", &request).await {
            Ok(connection) => open.push(connection),
            Err(refusal) => break refusal.to_string(),
        }
    };
    assert!(open.len() == 16 && refusal.contains("16 terminals and transfers"), "{} {refusal}", open.len());
    manager.call("two", &request).await.unwrap();

    // A client's next call can arrive before the end of its last call does.
    let end_late = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        open.pop();
    };
    tokio::join!(manager.call_two_way("two", &request), end_late).0.unwrap();
}
