//! A rewind that fails, and a full copy that fails after it.

use crate::{LEDGERS, nodes::Rewind, scene::Story};
use mainstay_drivers::runtime::InstanceId;
use mainstay_model::{Error, ErrorCode};
use mainstay_world::{World, topology};

#[tokio::test]
async fn a_failed_rewind_ends_in_a_copy_or_leaves_the_node_fenced() {
    for point in ["engine.rewind.examine", "runtime.put_dir", "engine.rewind.verify"] {
        for copy_fails in [false, true] {
            let world = World::new().await.unwrap();
            world.clients.stay_away(true);
            let desk = world.desk().await.unwrap();
            let story = Rewind(LEDGERS);
            story.prepare(&world, &desk).await.unwrap();
            let old =
                InstanceId(topology(&desk.app, "shop").await.unwrap().nodes[0].id.to_string());
            let faults = &world.outside.faults;
            let broken = || Error::failed(ErrorCode::ToolFailed, "it broke");
            faults.forget_visits();
            faults.fail(point, 1, broken());
            if copy_fails {
                faults.fail("engine.join.half", 1, broken());
                assert!(
                    desk.done(&story.submit(&desk.app).await.unwrap()).await.is_err(),
                    "{point}"
                );
                story.check(&world, &desk.app, false).await.unwrap();
                assert!(!world.outside.runtime.processes()[&old].runs(), "{point}");
                faults.forget_visits();
            }
            desk.done(&story.submit(&desk.app).await.unwrap()).await.unwrap();
            story.check(&world, &desk.app, true).await.unwrap();
            // Only files that were never changed are rewound at the second attempt.
            let is_rewound = copy_fails && point == "engine.rewind.examine";
            assert_eq!(faults.visits("engine.join") == 0, is_rewound, "{point}, {copy_fails}");
            desk.close().await;
        }
    }
}
