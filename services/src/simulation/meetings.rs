//! Chosen writes that meet, and chosen faults. Each story ends with all rules of a life.

use std::time::Duration;

use gossipd::api::RegisterRequest;
use gossipd::record::Role;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::engine::{BROKEN_IMAGE, Condition, Program};
use super::gossip::node_id;
use super::life::Fault;
use super::operator::{Operator, spec};
use super::{MACHINES, Shape, Shared, run};
use crate::cluster::documents::writer_name;
use crate::model::mutants::{MUTANT, Mutant};
use crate::model::net::Pool;
use crate::model::task::State;
use crate::writes::checks::Submitted;

/// Runs a story with the operators of the first machine and of the last machine. Returns the rule that it has broken, and the trace.
fn broken_by(story: impl AsyncFnOnce(&Shared, Operator, Operator)) -> Option<String> {
    let (trace, broken) = run(1, Shape { machines: MACHINES, managers: MACHINES }, async |world| {
        world.calm().await;
        story(world, world.operator(0).unwrap(), world.operator(MACHINES - 1).unwrap()).await;
        world.calm().await;
        let mut world = world.lock();
        world.open_service().into_iter().for_each(|rule| world.report(rule));
    });
    Some(format!("{}\n{}", broken?, trace.join("\n")))
}

#[track_caller]
pub(super) fn holds(story: impl AsyncFnOnce(&Shared, Operator, Operator)) {
    if let Some(broken) = broken_by(story) {
        panic!("{broken}");
    }
}

impl Shared {
    /// Cuts the last machine off while writes are made. It does not notice that, or it would refuse them.
    async fn apart<T>(&self, writes: impl Future<Output = T>) -> T {
        self.lock().machines[MACHINES - 1].is_cut_off = true;
        self.lock().machines[MACHINES - 1].gossipd.is_unaware = true;
        let done = writes.await;
        self.lock().machines[MACHINES - 1].gossipd.is_unaware = false;
        self.lock().machines[MACHINES - 1].is_cut_off = false;
        self.calm().await;
        done
    }

    /// The one finding, which all machines have.
    fn finding(&self) -> (String, String) {
        let world = self.lock();
        assert!((0..MACHINES).all(|machine| world.conflicts(machine) == world.conflicts(0)));
        <[_; 1]>::try_from(world.conflicts(0)).unwrap()[0].clone()
    }
}

/// A service with a shared folder, on one node.
fn folder_on(node: &str) -> Value {
    let mut folder = spec("folder", 1, 1);
    folder["TaskTemplate"]["Placement"] = json!({ "Constraints": [format!("node.hostname=={node}")] });
    folder
}

async fn update_meets_scale(world: &Shared, first: Operator, last: Operator) {
    first.deploy(&spec("web", 1, 2)).await.unwrap();
    world.calm().await;
    let writes = async {
        first.deploy(&spec("web", 2, 2)).await.unwrap();
        last.scale("web", 3).await.unwrap();
    };
    world.apart(writes).await;
    assert_eq!(world.lock().tables(0).services.find("web").unwrap().spec.image, "life:1");
}

/// The last machine removes a service, and the first one scales it two seconds later.
async fn scale_during(world: &Shared, first: &Operator, removal: impl Future<Output = ()>) {
    // The next write of this manager fills the first pieces again.
    for stamp in 1..=3 {
        first.deploy(&spec("web", stamp, 1)).await.unwrap();
    }
    world.calm().await;
    let scale = async {
        sleep(Duration::from_secs(2)).await;
        first.scale("web", 2).await.unwrap();
    };
    world.apart(async { tokio::join!(removal, scale) }).await;
}

/// A removal needs several writes if it has many pieces.
async fn removal_in_steps_meets_scale(world: &Shared, first: Operator, _: Operator) {
    let delete = |name: &str| {
        world.lock().machines[MACHINES - 1].gossipd.write_register(name, RegisterRequest::default()).unwrap();
    };
    let removal = async {
        let deletions = world.lock().tables(MACHINES - 1).services.removal("web");
        let (head, pieces) = deletions.split_first().unwrap();
        delete(&head.name);
        sleep(Duration::from_secs(5)).await;
        for piece in pieces {
            delete(&piece.name);
        }
    };
    scale_during(world, &first, removal).await;
    if world.lock().broken.is_none() {
        assert!(!world.lock().tables(1).services.has_name("web"));
        first.deploy(&spec("web", 4, 1)).await.unwrap();
    }
}

#[test]
#[ignore = "long"]
fn tasks_of_an_update_that_has_lost_against_a_scale_are_replaced() {
    holds(update_meets_scale);
    MUTANT.set(Some(Mutant::KeepsLostSpec));
    assert!(broken_by(update_meets_scale).unwrap().starts_with("wrong tasks"));
}

#[test]
#[ignore = "long"]
fn service_whose_removal_meets_a_scale_is_gone_and_its_name_is_free() {
    holds(removal_in_steps_meets_scale);
    MUTANT.set(Some(Mutant::KeepsLostText));
    assert!(broken_by(removal_in_steps_meets_scale).unwrap().starts_with("broken object"));
}

#[test]
#[ignore = "long"]
fn scale_after_a_removal_that_it_has_not_seen_keeps_the_whole_service() {
    holds(async |world, first, last| {
        scale_during(world, &first, async { last.remove("web").await.unwrap() }).await;
        for machine in 0..MACHINES {
            assert_eq!(world.lock().tables(machine).services.find("web").unwrap().spec.image, "life:3");
        }
    });
}

#[test]
#[ignore = "long"]
fn task_of_a_node_that_was_just_cut_off_does_not_start_beside_the_task_of_a_service_with_the_same_name() {
    // The partition ends while the task waits for confirmations, or after that.
    for (mutant, partition_ms) in [(Mutant::IgnoresTwin, 4_500), (Mutant::StartsUnconfirmed, 8_000)] {
        let story = async |world: &Shared, first: Operator, last: Operator| {
            let (one, other) = (folder_on("node0"), folder_on("node2"));
            sleep(Duration::from_secs(15)).await;
            let later = async {
                sleep(Duration::from_millis(5)).await;
                last.deploy(&other).await
            };
            let cut = async {
                world.lock().machines[MACHINES - 1].is_cut_off = true;
                sleep(Duration::from_millis(partition_ms)).await;
                world.lock().machines[MACHINES - 1].is_cut_off = false;
            };
            let ((), written, cut_off) = tokio::join!(cut, first.deploy(&one), later);
            assert_eq!(written, Ok(()));
            assert_eq!(cut_off.is_err_and(|error| error.contains("may be stored")), partition_ms > 5_000);
        };
        MUTANT.set(None);
        holds(story);
        MUTANT.set(Some(mutant));
        assert!(broken_by(story).is_some_and(|broken| broken.starts_with("two writers")), "{mutant:?}");
    }
}

#[test]
#[ignore = "long"]
fn failed_update_is_rolled_back_although_the_first_write_of_the_rollback_fails() {
    holds(async |world, _, last| {
        let mut web = spec("web", 1, 2);
        web["UpdateConfig"]["FailureAction"] = "rollback".into();
        last.deploy(&web).await.unwrap();
        world.calm().await;
        world.lock().machines[0].gossipd.failing_writes = 1;
        web["TaskTemplate"]["ContainerSpec"]["Image"] = BROKEN_IMAGE.into();
        last.deploy(&web).await.unwrap();
        sleep(Duration::from_secs(20)).await;
        let world = world.lock();
        let image = world.tables(1).services.find("web").unwrap().spec.image.clone();
        assert_eq!((world.machines[0].gossipd.failing_writes, image.as_str()), (0, "life:1"));
    });
}

#[test]
fn pieces_of_an_update_that_has_lost_against_a_removal_are_deleted() {
    holds(async |world, first, last| {
        first.deploy(&spec("web", 1, 1)).await.unwrap();
        world.calm().await;
        let writes = async {
            last.deploy(&spec("web", 2, 1)).await.unwrap();
            first.remove("web").await.unwrap();
            world.lock().machines[MACHINES - 1].is_cut_off = false;
            sleep(Duration::from_secs(1)).await;
            let loser = writer_name(node_id(MACHINES - 1));
            assert_ne!(world.lock().tables(0).services.stray_pieces(&|writer| writer == loser), [""; 0]);
        };
        world.apart(writes).await;
    });
}

#[test]
fn pieces_of_a_manager_that_was_demoted_during_its_write_are_deleted_after_a_minute() {
    holds(async |world, _, last| {
        let piece = format!("services/web/{}/a/0", writer_name(node_id(MACHINES - 1)));
        let set_role = |role| {
            for machine in &mut world.lock().machines {
                machine.gossipd.change_member(MACHINES - 1, |member| member.role = Some(role));
            }
        };
        let is_left_after = async |seconds| {
            sleep(Duration::from_secs(seconds)).await;
            last.api.writes.daemon.register_version(&piece).await.unwrap() > 0
        };
        let request = RegisterRequest { value: Some("{".to_owned()), ..RegisterRequest::default() };
        last.api.writes.daemon.write_register(&piece, request).await.unwrap();
        set_role(Role::Worker);
        assert!(is_left_after(55).await, "its head may be on its way");
        assert!(!is_left_after(15).await);
    });
}

#[test]
#[ignore = "long"]
fn substitute_runs_on_when_a_node_returns_from_a_power_cut_before_its_engine() {
    holds(async |world, first, _| {
        first.deploy(&spec("web", 1, 1)).await.unwrap();
        world.calm().await;
        let running = || {
            let world = world.lock();
            Vec::from_iter(
                world.machines.iter().flat_map(|machine| machine.dockerd.running()).map(|program| program.id.clone()),
            )
        };
        let set_slow = |is_slow| world.lock().machines.iter_mut().for_each(|machine| machine.gossipd.is_slow = is_slow);
        // From the second round on, the lost task is a substitute itself.
        for (engine_s, news_ms) in [2, 8, 30].into_iter().flat_map(|s| [0, 500, 2_000].map(|ms| (s, ms))) {
            let victim =
                world.lock().machines.iter().position(|machine| machine.dockerd.running().count() > 0).unwrap();
            world.clone().suffer(victim, Fault::PowerCut, 20).await;
            let substitute = running();
            assert_eq!(substitute.len(), 1);
            let late_news = async {
                set_slow(true);
                sleep(Duration::from_millis(news_ms)).await;
                set_slow(false);
            };
            tokio::join!(world.clone().suffer(victim, Fault::Engine(Condition::IsDead), engine_s), late_news);
            world.calm().await;
            assert_eq!(running(), substitute, "the engine came after {engine_s} s, the news after {news_ms} ms");
        }
    });
}

#[test]
#[ignore = "long"]
fn engine_that_dies_while_a_task_starts_does_not_pause_the_update() {
    let story = async |world: &Shared, first: Operator, _| {
        let pausing = |stamp| {
            let mut web = spec("web", stamp, 3);
            web["UpdateConfig"]["FailureAction"] = "pause".into();
            web
        };
        first.deploy(&pausing(1)).await.unwrap();
        world.calm().await;
        first.deploy(&pausing(2)).await.unwrap();
        let is_new = |program: &Program| program.spec.image == "life:2";
        let starting = || world.lock().machines.iter().position(|machine| machine.dockerd.programs.iter().any(is_new));
        while starting().is_none() {
            sleep(Duration::from_millis(1)).await;
        }
        world.clone().suffer(starting().unwrap(), Fault::Engine(Condition::IsDead), 2).await;
    };
    holds(story);
    MUTANT.set(Some(Mutant::BlamesSpecForEngine));
    assert!(broken_by(story).unwrap().starts_with("wrong tasks"));
}

#[test]
#[ignore = "long"]
fn engine_that_dies_at_any_moment_of_a_start_fails_no_task_with_data() {
    let mut failed = Vec::new();
    for (moves, delay_ms) in [false, true].into_iter().flat_map(|moves| (0..240).step_by(20).map(move |ms| (moves, ms)))
    {
        holds(async |world, first, _| {
            if moves {
                first.deploy(&folder_on("node0")).await.unwrap();
                world.calm().await;
            }
            let has_task = |state| {
                world.lock().tables(1).tasks().iter().any(|task| task.node == node_id(1) && task.record.state == state)
            };
            let death = async {
                while !has_task(if moves { State::Claimed } else { State::Starting }) {
                    sleep(Duration::from_millis(1)).await;
                }
                sleep(Duration::from_millis(delay_ms)).await;
                world.clone().suffer(1, Fault::Engine(Condition::IsDead), 3).await;
            };
            let folder = folder_on("node1");
            tokio::join!(first.deploy(&folder), death).0.unwrap();
            world.calm().await;
            failed.extend(
                [State::Failed, State::Complete]
                    .into_iter()
                    .filter(|state| has_task(*state))
                    .map(|state| (moves, delay_ms, state)),
            );
        });
    }
    assert_eq!(failed, []);
}

#[test]
fn two_updates_in_one_millisecond_have_different_versions() {
    holds(async |world, first, last| {
        first.deploy(&spec("web", 1, 3)).await.unwrap();
        world.calm().await;
        let [one, other] = [2, 3].map(|stamp| spec("web", stamp, 3));
        let both = async {
            let done = tokio::join!(first.deploy(&one), last.deploy(&other));
            sleep(Duration::from_secs(10)).await;
            done
        };
        assert_eq!(world.apart(both).await, (Ok(()), Ok(())));
    });
}

#[test]
fn service_that_returns_without_its_network_stays_internal_and_its_finding_ends_with_its_removal() {
    holds(async |world, first, last| {
        first.create_network(true).await.unwrap();
        first.deploy(&spec("inner", 1, 1)).await.unwrap();
        world.calm().await;
        let writes = async {
            first.remove("inner").await.unwrap();
            first.remove_network().await.unwrap();
            sleep(Duration::from_secs(10)).await;
            last.scale("inner", 2).await.unwrap();
        };
        world.apart(writes).await;
        let (what, remedy) = world.finding();
        assert!(what.starts_with("service inner uses the network") && remedy.contains("docker service rm inner"));
        first.scale("inner", 3).await.unwrap();
        world.calm().await;
        first.remove("inner").await.unwrap();
    });
}

#[test]
fn finding_about_a_network_that_is_gone_ends_when_the_stack_is_deployed_again() {
    holds(async |world, first, last| {
        first.create_network(true).await.unwrap();
        let inner = spec("inner", 1, 1);
        let (removed, created) = world.apart(async { tokio::join!(first.remove_network(), last.deploy(&inner)) }).await;
        assert_eq!((removed, created), (Ok(()), Ok(())));
        assert!(world.finding().1.contains("deploy its stack again"));
        first.create_network(true).await.unwrap();
        first.deploy(&inner).await.unwrap();
        world.calm().await;
        assert_eq!(world.lock().conflicts(0), []);
    });
}

#[test]
#[ignore = "slow"]
fn networks_with_one_name_become_one_network_with_the_stricter_options() {
    for is_internal_later in [false, true] {
        holds(async |world, first, last| {
            let writes = async {
                for (operator, is_internal) in [(&first, !is_internal_later), (&last, is_internal_later)] {
                    operator.create_network(is_internal).await.unwrap();
                    let mut service = spec("inner", 1, 1);
                    service["Name"] = if is_internal { "inner" } else { "other" }.into();
                    operator.deploy(&service).await.unwrap();
                }
            };
            world.apart(writes).await;
            let tables = world.lock().tables(1);
            let [inner, other] = ["inner", "other"].map(|name| &tables.services.find(name).unwrap().spec.membership);
            assert_eq!(tables.networks(inner), tables.networks(other));
            assert!(tables.are_internal(other.networks(), true) && world.lock().conflicts(0).is_empty());
            assert!(first.remove_network().await.unwrap_err().contains("is in use"));
        });
    }
}

#[test]
fn second_service_with_a_port_is_refused_if_both_come_through_one_manager_at_once() {
    holds(async |_, first, _| {
        let [one, other] = ["web", "web2"].map(|name| spec(name, 1, 1));
        let (one, other) = tokio::join!(first.deploy(&one), first.deploy(&other));
        assert!(one.is_ok() && other.unwrap_err().contains("port '8080' is already in use by service 'web'"));
    });
}

#[test]
fn older_service_keeps_a_port_of_two_and_the_finding_ends_when_the_other_gives_it_up() {
    holds(async |world, first, last| {
        let writes = async {
            last.deploy(&spec("web2", 1, 1)).await.unwrap();
            first.deploy(&spec("web", 1, 1)).await.unwrap();
        };
        world.apart(writes).await;
        let (what, remedy) = world.finding();
        assert_eq!(what, "port 8080/tcp does not lead to service web: the older service web2 has the same port");
        assert!(remedy.contains("docker service update --publish-rm 80/tcp web,"), "{remedy}");
        first.scale("web", 2).await.unwrap();
        let mut without = spec("web", 1, 2);
        without["EndpointSpec"] = json!({});
        first.deploy(&without).await.unwrap();
    });
}

#[test]
fn services_that_are_created_at_once_beside_a_slow_node_keep_their_addresses() {
    holds(async |world, first, _| {
        first.create_network(true).await.unwrap();
        let [one, two, three] = ["inner1", "inner2", "inner3"].map(|name| spec(name, 1, 1));
        // Its gossipd answers probes, and takes no news.
        world.lock().machines[MACHINES - 1].gossipd.is_slow = true;
        assert_eq!(
            tokio::join!(first.deploy(&one), first.deploy(&two), first.deploy(&three)),
            (Ok(()), Ok(()), Ok(()))
        );
        assert_eq!(world.lock().tables(0).services_without_address().count(), 0);
        world.lock().machines[MACHINES - 1].gossipd.is_slow = false;
    });
}

#[test]
fn service_is_refused_while_the_pool_of_addresses_is_full_and_created_with_a_larger_pool() {
    holds(async |_, mut first, _| {
        first.api.writes.vip_pool = "10.211.0.0/23".parse().unwrap();
        for address in first.api.writes.vip_pool.addresses(0) {
            let request = RegisterRequest { value: Some("of a user".to_owned()), ..RegisterRequest::default() };
            first.api.writes.daemon.write_register(&format!("vips/{address}"), request).await.unwrap();
        }
        assert!(first.deploy(&spec("web", 1, 1)).await.unwrap_err().ends_with("a larger --vip-pool"));
        first.api.writes.vip_pool = Pool::VIRTUAL;
        first.deploy(&spec("web", 1, 1)).await.unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn service_gets_the_next_address_if_its_first_choice_is_taken_during_its_creation() {
    for (machine, taken, after_ms) in (0..32).map(|n| (n % 2, n / 2 % 2, n as u64 / 4)) {
        holds(async |world, _, _| {
            let mut operator = world.operator(machine).unwrap();
            operator.api.writes.vip_pool = "10.211.0.0/23".parse().unwrap();
            let addresses = Vec::from_iter(operator.api.writes.vip_pool.addresses(0));
            let take = |address| {
                let request = RegisterRequest {
                    value: Some("of a user".to_owned()),
                    if_version: Some(0),
                    ..RegisterRequest::default()
                };
                world.lock().machines[machine].gossipd.write_register(&format!("vips/{address}"), request).is_ok()
            };
            assert!(addresses[2..].iter().all(take));
            let (web, meanwhile) = (spec("web", 1, 0), async {
                sleep(Duration::from_millis(after_ms)).await;
                take(&addresses[taken])
            });
            assert_eq!(tokio::join!(operator.deploy(&web), meanwhile).0, Ok(()));
            assert_eq!(world.lock().tables(machine).services_without_address().count(), 0);
        });
    }
}

#[test]
fn job_whose_task_ends_with_its_machine_does_that_work_again() {
    holds(async |world, first, _| {
        first.deploy(&spec("job", 1, 0)).await.unwrap();
        let worker = || world.lock().machines.iter().position(|machine| machine.dockerd.running().count() > 0);
        while worker().is_none() {
            sleep(Duration::from_millis(500)).await;
        }
        world.clone().suffer(worker().unwrap(), Fault::PowerCut, 1).await;
    });
}

fn job_with_data() -> Value {
    let mut job = spec("job", 1, 0);
    job["TaskTemplate"]["ContainerSpec"]["Mounts"] = json!([{ "Type": "bind", "Source": "/srv", "Target": "/data" }]);
    job
}

#[test]
#[ignore = "long"]
fn job_with_data_whose_container_ends_with_the_engine_right_after_its_start_does_that_work_again() {
    let broken_after = |delay_ms| {
        broken_by(async |world, first, _| {
            first.deploy(&job_with_data()).await.unwrap();
            let worker = || world.lock().machines.iter().position(|machine| machine.dockerd.running().count() > 0);
            while worker().is_none() {
                sleep(Duration::from_millis(1)).await;
            }
            let worker = worker().unwrap();
            sleep(Duration::from_millis(delay_ms)).await;
            world.lock().machines[worker].dockerd.condition = Condition::IsDead;
            sleep(Duration::from_millis(1_500)).await;
            world.lock().machines[worker].dockerd.restart();
        })
    };
    assert_eq!((0..200).step_by(10).filter(|ms| broken_after(*ms).is_some()).collect::<Vec<_>>(), [0; 0]);
    MUTANT.set(Some(Mutant::TrustsUnseenEnd));
    assert!((0..200).step_by(10).find_map(broken_after).unwrap().starts_with("job is not done"));
}

#[test]
#[ignore = "long"]
fn job_with_data_whose_container_was_only_created_before_its_agent_ended_does_that_work_later() {
    let story = async |world: &Shared, first: Operator, _| {
        first.deploy(&job_with_data()).await.unwrap();
        let worker = || world.lock().machines.iter().position(|machine| !machine.dockerd.programs.is_empty());
        while worker().is_none() {
            sleep(Duration::from_millis(1)).await;
        }
        world.clone().suffer(worker().unwrap(), Fault::Agent, 1).await;
    };
    holds(story);
    MUTANT.set(Some(Mutant::CreatedHasEnded));
    assert!(broken_by(story).unwrap().starts_with("job is not done"));
}

#[test]
#[ignore = "long"]
fn tasks_without_data_of_a_dead_agent_run_elsewhere_and_its_finding_ends_with_its_restart() {
    holds(async |world, first, _| {
        for (name, count) in [("web", 3), ("volume", 1)] {
            first.deploy(&spec(name, 1, count)).await.unwrap();
        }
        world.calm().await;
        let running = |machine: usize, name: &str| {
            world.lock().machines[machine].dockerd.running().filter(|program| program.spec.name == name).count()
        };
        let dead = (0..MACHINES).find(|machine| running(*machine, "volume") == 1).unwrap();
        let elsewhere =
            |name| (0..MACHINES).filter(|other| *other != dead).map(|other| running(other, name)).sum::<usize>();
        let watch = async {
            sleep(Duration::from_secs(14)).await;
            assert_eq!(elsewhere("web"), 2);
            sleep(Duration::from_secs(3)).await;
            assert_eq!([elsewhere("web"), elsewhere("volume")], [3, 0]);
            let (what, remedy) = world.lock().conflicts((dead + 1) % MACHINES).remove(0);
            assert!(what.contains(&format!("node{dead}")) && remedy.contains("systemctl restart gossipd-services"));
        };
        tokio::join!(world.clone().suffer(dead, Fault::Agent, 60), watch);
    });
}

#[test]
fn of_requests_to_one_manager_at_the_same_time_only_one_gets_a_name_or_a_port() {
    holds(async |_, first, _| {
        let create = async |name| {
            let created = first.api.writes.create(Submitted::new(&spec(name, 1, 0)), None).await;
            created.err().map(|refused| refused.to_string()).unwrap_or_default()
        };
        let refusals =
            tokio::join!(create("canary1"), create("canary2"), create("canary1"), create("web"), create("web2"));
        let (one, other, same_name, with_port, same_port) = refusals;
        assert_eq!([one, other, with_port], ["", "", ""]);
        assert!(same_name.contains("service canary1 already exists"), "{same_name}");
        assert!(same_port.contains("already in use by service 'web'"), "{same_port}");
    });
}

#[test]
fn creations_at_the_same_time_get_the_last_free_addresses_of_the_pool() {
    const FREE: usize = 16;
    holds(async |world, mut first, _| {
        first.api.writes.vip_pool = "10.211.0.0/23".parse().unwrap();
        for address in first.api.writes.vip_pool.addresses(0).skip(FREE) {
            let request = RegisterRequest { value: Some("of a user".to_owned()), ..RegisterRequest::default() };
            world.lock().machines[0].gossipd.write_register(&format!("vips/{address}"), request).unwrap();
        }
        world.calm().await;

        let creations = (0..=FREE).map(|n| {
            let (writes, spec) = (first.api.writes.clone(), spec(&format!("canary{n}"), 1, 0));
            async move { writes.create(Submitted::new(&spec), None).await.err() }
        });
        let refusals = Vec::from_iter(JoinSet::from_iter(creations).join_all().await.into_iter().flatten());
        assert!(matches!(&refusals[..], [one] if one.message.contains("all virtual addresses")), "{refusals:?}");
    });
}
