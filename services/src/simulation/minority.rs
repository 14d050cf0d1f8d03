//! Stories about writes through a manager that reaches few other nodes.

use super::life::Fault;
use super::operator::spec;
use super::story::{tell, wait};

#[test]
#[ignore = "slow"]
fn manager_that_is_cut_off_refuses_writes_of_services_and_undoes_no_deploy() {
    tell([3, 3], async |world, first| {
        first.deploy(&spec("web", 1, 2)).await.unwrap();
        first.deploy(&spec("web", 2, 2)).await.unwrap();
        wait(10).await;
        world.begin(2, Fault::Partition);
        wait(90).await;
        first.deploy(&spec("web", 3, 2)).await.unwrap();

        let lone = world.operator(2).unwrap();
        for refused in [
            lone.scale("web", 3).await,
            lone.force("web").await,
            lone.roll_back("web").await,
            lone.remove("web").await,
            lone.deploy(&spec("canary", 1, 1)).await,
        ] {
            let message = refused.unwrap_err();
            assert!(
                message.contains("reaches only 1 of 3 nodes") && message.contains("gossipctl node rm"),
                "{message}"
            );
        }
        lone.create_network(false).await.unwrap();

        world.end(2, Fault::Partition);
        wait(10).await;
        lone.scale("web", 3).await.unwrap();
        assert_eq!(lone.inspect("web").await["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"], "life:3");
    });
}

#[test]
fn manager_writes_with_half_of_the_nodes_or_with_all_managers() {
    for (shape, lost, writes) in
        [([2, 2], 1..2, true), ([4, 4], 2..4, true), ([5, 2], 2..5, true), ([5, 3], 2..5, false)]
    {
        tell(shape, async |world, first| {
            lost.clone().for_each(|machine| world.begin(machine, Fault::PowerCut));
            wait(10).await;
            assert_eq!(first.deploy(&spec("web", 1, 1)).await.is_ok(), writes, "{shape:?}");

            lost.clone().for_each(|machine| world.destroy(machine));
            wait(1).await;
            first.deploy(&spec("web", 2, 1)).await.unwrap();
        });
    }
}

#[test]
fn cluster_that_has_shrunk_one_machine_at_a_time_takes_writes() {
    tell([3, 3], async |world, first| {
        for machine in [2, 1] {
            world.begin(machine, Fault::PowerCut);
            wait(70).await;
        }
        first.deploy(&spec("web", 1, 1)).await.unwrap();
    });
}

#[test]
fn write_in_the_first_moment_of_a_cut_fails_and_may_be_stored() {
    tell([3, 3], async |world, first| {
        first.deploy(&spec("web", 1, 2)).await.unwrap();
        world.begin(0, Fault::Partition);
        let message = first.deploy(&spec("web", 2, 2)).await.unwrap_err();
        assert!(message.contains("may be stored") && message.contains("reaches only 1 of 3 nodes"), "{message}");
    });
}

#[test]
#[ignore = "slow"]
fn deploy_that_an_even_split_has_undone_is_a_finding_until_the_next_write() {
    tell([2, 2], async |world, first| {
        let second = world.operator(1).unwrap();
        for (operator, stamp) in [(&first, 1), (&second, 2), (&first, 3), (&second, 4)] {
            operator.deploy(&spec("web", stamp, 2)).await.unwrap();
            wait(7).await;
            assert_eq!(world.finding_with(0, "undone"), None);
        }
        world.split(0..1);
        wait(10).await;
        second.deploy(&spec("web", 5, 2)).await.unwrap();
        wait(1).await;
        for replicas in [3, 4] {
            first.scale("web", replicas).await.unwrap();
        }
        world.heal();
        wait(10).await;
        for machine in 0..2 {
            let (what, remedy) = world.finding_with(machine, "service web was undone").unwrap();
            assert!(what.contains("TaskTemplate.ContainerSpec.Image") && what.contains("through node1"), "{what}");
            assert!(remedy.ends_with("docker service update web"), "{remedy}");
        }

        first.update("web", |_| {}).await.unwrap();
        wait(7).await;
        assert_eq!(world.finding_with(1, "undone"), None);
    });
}
