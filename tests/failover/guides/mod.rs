//! | module | part |
//! |---|---|
//! | `database`, `consul` | one page each |
//! | `lab` | Debian machines without Docker, and the steps of a page on them |
//! | `writes` | what the database's client has noticed |
//! | the others | the machines, the reader of pages and the mock of ntfy, from the tutorial's drill |

mod consul;
mod database;
mod lab;
mod writes;

#[expect(dead_code, reason = "the tutorial's drill uses the rest")]
#[path = "../../../services/tests/it/guides/drill/booted.rs"]
mod booted;
#[expect(dead_code, reason = "the tutorial's drill uses the rest")]
#[path = "../../../services/tests/it/guides/internet.rs"]
mod internet;
#[expect(dead_code, reason = "the tutorial's drill uses the rest")]
#[path = "../../../services/tests/it/guides/providers.rs"]
mod providers;
#[expect(dead_code, reason = "the tutorial's drill uses the rest")]
#[path = "../../../services/tests/it/guides/story.rs"]
mod story;

fn tutorial_step(number: u32) -> String {
    lab::section("tutorial", &format!("{number}. "))
}
