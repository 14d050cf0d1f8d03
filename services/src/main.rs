//! The program `gossipctl-service`. `gossipctl` starts it for the command `service`.

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::process::ExitCode {
    gossipd_services::run().await
}
