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
