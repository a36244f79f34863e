//! The findings of `dlock doctor` for etcd.

use etcd_client::{Client, GetOptions};

use super::members::{Members, failure};
use crate::backend::engine::Finding;
use crate::backend::error::Error;

pub(super) async fn diagnose(members: &Members, mut client: Client) -> Result<Vec<Finding>, Error> {
    let durability = match client
        .member_list()
        .await
        .map(|list| list.members().iter().filter(|it| !it.is_learner()).count())
    {
        Ok(voters @ 3..) if members.addresses.len() == 1 => {
            let fact = format!("the URL names one address for {voters} members");
            Finding::warning(
                "durability",
                fact,
                "list all members, unless that address is a load balancer",
            )
        }
        Ok(voters @ 3..) => Finding::good(
            "durability",
            format_args!("a majority of {voters} members stores every write"),
        ),
        Ok(_) => Finding::warning(
            "durability",
            "the cluster stops if one member fails",
            "run three members",
        ),
        Err(error) => Finding::warning(
            "durability",
            failure(error),
            "check `etcdctl member list` as an administrator",
        ),
    };
    let first_revision =
        client.get(members.key("topics"), Some(GetOptions::new().with_revision(1))).await;
    let compaction = match first_revision.map_err(failure) {
        Ok(_) => Finding::warning(
            "compaction",
            "the history has never been compacted, and every renewal adds to it",
            "run etcd with --auto-compaction-retention=1h",
        ),
        Err(error) if error.to_string().contains("compacted") => {
            Finding::good("compaction", "the history has been compacted")
        }
        Err(error) => return Err(error),
    };
    Ok(vec![
        durability,
        compaction,
        Finding::of_tls(members.tls.as_ref().map(|_| true), "use etcds://"),
    ])
}
