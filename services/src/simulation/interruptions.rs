//! Stories about writes during which the manager's gossipd ends.

use super::life::Fault;
use super::operator::spec;
use super::story::{tell, wait};

#[test]
fn interrupted_write_says_that_it_may_be_stored_and_one_that_was_not_sent_does_not() {
    tell([3, 1], async |world, first| {
        // The write waits for this node.
        world.begin(2, Fault::Deaf);
        let (sent, unsent) = (spec("canary", 1, 1), spec("canary2", 1, 1));
        let (interrupted, ()) = tokio::join!(first.deploy(&sent), async {
            wait(1).await;
            world.begin(0, Fault::Gossipd);
        });
        let [interrupted, refused] = [interrupted, first.deploy(&unsent).await].map(Result::unwrap_err);
        assert!(interrupted.contains("the change may be stored"), "{interrupted}");
        assert!(!refused.contains("may be stored"), "{refused}");

        world.end(2, Fault::Deaf);
        world.end(0, Fault::Gossipd);
        wait(10).await;
        let services = &first.api.tables.snapshot().services;
        assert_eq!(["canary", "canary2"].map(|name| services.has_name(name)), [true, false]);
    });
}
