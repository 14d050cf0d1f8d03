//! What released versions sent, stored and answered. Tests compare this version with it, so a changed record would hide what breaks.

use std::fs;
use std::path::Path;

use testkit::released::recorded::{LARGE_CONFIG, large_config};

use super::{code_without_tests, name, read, root, rust_files, without_comments};

/// Each file below `tests/released` with its hash. `golden.txt` has one part for each release.
const RECORDS: &str = "
0.1.0/api.ndjson 2cc9b2cc08757794
0.1.0/docker.ndjson 361763603cb7e298
0.1.0/every-variable.j2 c76789699a6c857f
0.1.0/golden.txt c18af3e167767248
0.1.0/gossipd.toml 59cee7983423bc6a
0.1.0/help.txt b31c9615b690acda
0.1.0/leader.ndjson 58862dde88584aa4
0.1.0/lease.ndjson 90909f3bd32c7b6d
0.1.0/metrics.txt cd196688275e6ebc
0.1.0/openapi.json 85971f931638bd0f
0.1.0/output.txt 06cabdc59790a7e2
0.1.0/services.toml 1195e8ae4684ea0c
0.1.0/state/1/applier cbf29ce484222325
0.1.0/state/1/cluster.json 1eb90b5427d10ab0
0.1.0/state/1/contacts.json e7581d85aa01625f
0.1.0/state/1/metadata.json 62338f9cb6fb0ffc
0.1.0/state/1/node.json 306906b3389ee091
0.1.0/state/1/store.redb df809d7c8fdd390b
0.1.0/state/2/cluster.json 179de564f374540d
0.1.0/state/2/contacts.json 92914a0dfdc5d7fd
0.1.0/state/2/node.json 62b467066c98e7b3
0.1.0/state/2/store.redb ff19a685b0738bd3
0.1.0/watch.ndjson f15c4a9f29723a1f
0.10.0/agent-metrics.txt b94659b663f42515
0.10.0/agent/configs/468e974d7273319d603bfa4e19b353f09e5e07a6da2e0a0a8b090d839774c86b 4db32e6697a8a593
0.10.0/agent/configs/d6fa31be955383319dfdb3536917579381801b2f2ce5510b04b1a63c9dbf2c5a 6cd699b13e6eb865
0.10.0/agent/key b2c30544d384bf9c
0.10.0/agent/past.json d78afaf17f7e7bb8
0.10.0/agent/ports.json 8c37b00e7c72bb6b
0.10.0/agent/secrets/50f2aa0f33726e9c62f9a2c4e6151c117f7a370c4ae9f46422e7d6298cc518d8 fb3fe69daef79a20
0.10.0/agent/secrets/7c597f28cf302e9bce7075a434faf1363834b01fa079d7235c5164b270b5b429 065fd7bbef620441
0.10.0/agent/secrets/8b671017aafc76a2b290957b44e9609a67a1cb2241995231fdc4169daddefbbe 83532350dd955d9a
0.10.0/agent/task-files/site.1.cwce19vy0yc77u2zlcb0wpcf1/0 a9bc80cca21f28b3
0.10.0/agent/volumes.json 6610c32ddf5189cc
0.10.0/api.ndjson 97ec95c4ac396937
0.10.0/docker.ndjson 691d4c27977d7196
0.10.0/every-variable.j2 486f989fad12a189
0.10.0/golden.txt cbf29ce484222325
0.10.0/gossipd.toml 51216c31c65fcba8
0.10.0/group/agent/past.json 43796d64f5073c60
0.10.0/group/agent/sealed-key e0bc53efdf637d45
0.10.0/group/agent/secrets/0d35577ee645ef8bf9105cfaea89b6b5a155b08d42d8481edf850db250367db8 6d5acc79d5f970c9
0.10.0/group/agent/volumes.json 60fc3ef39ebb75e6
0.10.0/group/api.ndjson 39f72cac05f7d50a
0.10.0/group/disk-uuid.txt 2fe5e336c970dc0c
0.10.0/group/disk.txt 4d57fded6ee800c8
0.10.0/group/founder-token d373b2514d37f6ba
0.10.0/group/founder/applier af63b54c8601aa47
0.10.0/group/founder/cluster.json 3f23d6e8dcebe6fc
0.10.0/group/founder/contacts.json 9883e89c5a87d89f
0.10.0/group/founder/history/endpoints.base e1ad16eaa78f3ee4
0.10.0/group/founder/history/endpoints.new 73629c95638516dc
0.10.0/group/founder/history/nodes.base 083e9ffb6c9166df
0.10.0/group/founder/history/nodes.new 61fa11388c17207d
0.10.0/group/founder/history/settings.base 5627b9507523e7c6
0.10.0/group/founder/node.json f6c040a6a77decdc
0.10.0/group/founder/outages.json 37ac441ba4fc9aba
0.10.0/group/founder/store.redb b3c1e460d47635f8
0.10.0/group/locked/applier af63b54c8601aa47
0.10.0/group/locked/cluster.json 1ebb3c1243c9a7e5
0.10.0/group/locked/contacts.json 1339f9ffa5a8f067
0.10.0/group/locked/history/endpoints.base e1ad16eaa78f3ee4
0.10.0/group/locked/history/endpoints.new 5bdd4952b5fa67e2
0.10.0/group/locked/history/nodes.base 083e9ffb6c9166df
0.10.0/group/locked/history/nodes.new 3ae4a055d03baf7e
0.10.0/group/locked/history/settings.base 5627b9507523e7c6
0.10.0/group/locked/history/settings.new dd39223085daeb67
0.10.0/group/locked/node.json b617e46eb2f450e5
0.10.0/group/locked/outages.json 37ac441ba4fc9aba
0.10.0/group/locked/store.redb cc9717309be2329b
0.10.0/group/moved/_data/row b25940ae7f1c618c
0.10.0/group/moved/gossipd-move/seal b1f6ed514c561229
0.10.0/group/notify.ndjson 0bbccd0da2a06b9e
0.10.0/group/output.txt e0f9dda4eab5a704
0.10.0/group/services.d/held.toml 86b12e504fb587d1
0.10.0/group/worker-token 7836d9e33501359b
0.10.0/help.txt 11dd812f7e16f610
0.10.0/history.ndjson 0a687d0a79571aa3
0.10.0/leader.ndjson 58862dde88584aa4
0.10.0/lease.ndjson 9951f250d95115cb
0.10.0/metrics.txt fc2c5b1703d7b2e6
0.10.0/openapi.json 090d1b8faa237153
0.10.0/output.txt ee39f0786b7a0a20
0.10.0/services.toml cd8809a35424753f
0.10.0/state/1/applier af63b54c8601aa47
0.10.0/state/1/cluster.json f88b6254af711ae5
0.10.0/state/1/contacts.json 4cfdbcad31fe917c
0.10.0/state/1/history/endpoints.base c1d472b1255e2af7
0.10.0/state/1/history/endpoints.new 8f038f319e46db84
0.10.0/state/1/history/nodes.base 51769c5fd6ace878
0.10.0/state/1/history/nodes.new d47bb55dabd0fca6
0.10.0/state/1/history/settings.base c1d472b1255e2af7
0.10.0/state/1/history/settings.new 2f1862234110fdc9
0.10.0/state/1/metadata.json 62338f9cb6fb0ffc
0.10.0/state/1/node.json 99414318d7917f73
0.10.0/state/1/outages.json cb73b4333ad06eaa
0.10.0/state/1/store.redb 89e729b7d85c050e
0.10.0/state/2/cluster.json 003f860530662c4a
0.10.0/state/2/contacts.json 6d1ad7111ed6fbbc
0.10.0/state/2/history/endpoints.base 2c56bca46c196e55
0.10.0/state/2/history/endpoints.new 9716228bb82b06f3
0.10.0/state/2/history/nodes.base d3fe1a0941730f87
0.10.0/state/2/history/nodes.new 2faa2247f2f4451a
0.10.0/state/2/history/settings.base 2c56bca46c196e55
0.10.0/state/2/history/settings.new bc67c5bea8a9522c
0.10.0/state/2/node.json 15f4b2a042b1cc56
0.10.0/state/2/outages.json 0b27c103486cf909
0.10.0/state/2/store.redb 26415f3225ee4a83
0.10.0/state/moved/cluster.json 8dd04149620feef5
0.10.0/state/moved/history/endpoints.base 50d3baddc55d4492
0.10.0/state/moved/history/nodes.base eff15fed4aed97a1
0.10.0/state/moved/history/nodes.new f2a01aa36e9bc1b7
0.10.0/state/moved/history/settings.base 50d3baddc55d4492
0.10.0/state/moved/node.json 9d61fa9399a38463
0.10.0/state/moved/store.redb cfef66d6450f9ec8
0.10.0/watch.ndjson 4fbae7d6a7737bec
0.2.0/agent/configs/468e974d7273319d603bfa4e19b353f09e5e07a6da2e0a0a8b090d839774c86b 4db32e6697a8a593
0.2.0/agent/configs/d6fa31be955383319dfdb3536917579381801b2f2ce5510b04b1a63c9dbf2c5a 6cd699b13e6eb865
0.2.0/agent/key b52a4e7c1bc357f7
0.2.0/agent/secrets/22e362f08330f3aba8506ecaef991ee6c4b7418639c52307ff153ecc44e93cfd baaa7844d4b75577
0.2.0/agent/secrets/38840f735a4cab6cd32668cc902d34d385cfc22fcdf1276dbc437ca357526766 a95e0db87ce3d895
0.2.0/agent/secrets/cc705b71b66c67bdb11d959dc8d8818a3457e356d8c4c6775077f0e2238316f9 c520c65cabd02844
0.2.0/api.ndjson 8e176bc7cd95703f
0.2.0/docker.ndjson dfbacdb7210af0a6
0.2.0/every-variable.j2 7fd85fdc8b97a64d
0.2.0/golden.txt ccaed07544f4ccea
0.2.0/gossipd.toml 59cee7983423bc6a
0.2.0/help.txt d0ccedaa04bfc76b
0.2.0/leader.ndjson 58862dde88584aa4
0.2.0/lease.ndjson 7e09c1c57686d444
0.2.0/metrics.txt c2ecf26b387894e9
0.2.0/openapi.json 7d96c036ce655a5d
0.2.0/output.txt 58ff38cf03cd93d9
0.2.0/services.toml 1195e8ae4684ea0c
0.2.0/state/1/applier af63af4c8601a015
0.2.0/state/1/cluster.json 5aaec54b793c6fa4
0.2.0/state/1/contacts.json cf96e05f402ab485
0.2.0/state/1/metadata.json 62338f9cb6fb0ffc
0.2.0/state/1/node.json be432bde7b4c6d4a
0.2.0/state/1/store.redb 507b9b8e96aa845d
0.2.0/state/2/cluster.json 507e552eae4b05ba
0.2.0/state/2/contacts.json 192d495e81235e5a
0.2.0/state/2/node.json 335be824c85c6abb
0.2.0/state/2/store.redb 5d9b0bdd44ab5b49
0.2.0/watch.ndjson 724ec56a72744349
0.3.0/agent/configs/468e974d7273319d603bfa4e19b353f09e5e07a6da2e0a0a8b090d839774c86b 4db32e6697a8a593
0.3.0/agent/configs/d6fa31be955383319dfdb3536917579381801b2f2ce5510b04b1a63c9dbf2c5a 6cd699b13e6eb865
0.3.0/agent/key 55632257cebc6477
0.3.0/agent/secrets/07d4cdf15b4aa954c50a1c7696b53c95bee1dcc1dd211360543d2fec0d57f0c0 b003e234f0766ff4
0.3.0/agent/secrets/23df7961daf4bb2a011d7c7ebdfff4eefa2817c3b0971f8efa8a5a60c5a004c6 d03b2d4b326d02d5
0.3.0/agent/secrets/27ea9ab3bed0512eed908eafcaff61c610e2436077ba32bb1090c1b0512b6924 fc5388a6861fe893
0.3.0/api.ndjson 700f6c30f1228f1d
0.3.0/docker.ndjson 89f4854eba525271
0.3.0/every-variable.j2 486f989fad12a189
0.3.0/golden.txt 3b8e0d583696a941
0.3.0/gossipd.toml 662156e20e65f18c
0.3.0/help.txt 8832250406678c7b
0.3.0/leader.ndjson 58862dde88584aa4
0.3.0/lease.ndjson ab158d80bfcdc800
0.3.0/metrics.txt 646c5259f4ab818e
0.3.0/openapi.json 1329d02bb449ed97
0.3.0/output.txt 49f19c9b507b6b82
0.3.0/services.toml cd8809a35424753f
0.3.0/state/1/applier af63ae4c86019e62
0.3.0/state/1/cluster.json d610a90447d847b7
0.3.0/state/1/contacts.json 905933240ba0d965
0.3.0/state/1/metadata.json 62338f9cb6fb0ffc
0.3.0/state/1/node.json 4453ea5f89c4633d
0.3.0/state/1/store.redb 1a943f6d86598534
0.3.0/state/2/cluster.json b9ce655a5851dda8
0.3.0/state/2/contacts.json 9f8c57682c63c734
0.3.0/state/2/node.json 4abb4a05026e5a5b
0.3.0/state/2/store.redb 586109e96397d7a5
0.3.0/watch.ndjson 77130d42fc5e5775
0.4.0/agent-metrics.txt a65abb27a0812fff
0.4.0/agent/configs/468e974d7273319d603bfa4e19b353f09e5e07a6da2e0a0a8b090d839774c86b 4db32e6697a8a593
0.4.0/agent/configs/d6fa31be955383319dfdb3536917579381801b2f2ce5510b04b1a63c9dbf2c5a 6cd699b13e6eb865
0.4.0/agent/key 5deb1240cf04b20d
0.4.0/agent/secrets/94b080665d5d4a6ffd421825e83485432007837f79466cf50ba64aa50cc69154 7cd93466cad56fe1
0.4.0/agent/secrets/cfcd39b14e36e99c9d99ede34ad7c3b171e68ecf0474fa7087f6566b2e01a4e0 bf7870346d88d5cf
0.4.0/agent/secrets/f156b2fe66d23dfbb3d81f1f128dfe43209ecd8869e1707b0e0ed8b965597e80 3ebd77f0a679ffec
0.4.0/agent/volumes.json 9e27d3c75ff8eb44
0.4.0/api.ndjson 6bb15844ae63a220
0.4.0/docker.ndjson a9716570fca1000d
0.4.0/every-variable.j2 486f989fad12a189
0.4.0/golden.txt 2a527684d3d0edde
0.4.0/gossipd.toml 0fcbafc8156421ac
0.4.0/group/agent/sealed-key 2a14d9a3b242db51
0.4.0/group/agent/secrets/e03b0792183415dc7f8a8ab6e1cfce408c0675c026258fe7a00ef19457e77669 91d48550d9fd5c62
0.4.0/group/agent/volumes.json 9ee7dee61001d6f8
0.4.0/group/api.ndjson 7e6bb615d96b1cf7
0.4.0/group/founder-token 57d4717a4874fccd
0.4.0/group/founder/applier af63a94c860195e3
0.4.0/group/founder/cluster.json ebb10dba7194d7b9
0.4.0/group/founder/contacts.json 24a97a4f2d78d978
0.4.0/group/founder/history/endpoints.base ff846ed2fd1b279f
0.4.0/group/founder/history/endpoints.new de7e81f7788b8315
0.4.0/group/founder/history/nodes.base 37853e8c003290b3
0.4.0/group/founder/history/nodes.new 311f736c139b5385
0.4.0/group/founder/history/settings.base ff846ed2fd1b279f
0.4.0/group/founder/node.json 0ab348e070254aa1
0.4.0/group/founder/store.redb 1192fdc850b326a4
0.4.0/group/locked/applier af63a94c860195e3
0.4.0/group/locked/cluster.json 74d3ff3d74412bdf
0.4.0/group/locked/contacts.json 0faf163d9f566c10
0.4.0/group/locked/history/endpoints.base ff846ed2fd1b279f
0.4.0/group/locked/history/endpoints.new 12c342df3c9def95
0.4.0/group/locked/history/nodes.base 37853e8c003290b3
0.4.0/group/locked/history/nodes.new 2f442dc50d35e48a
0.4.0/group/locked/history/settings.base ff846ed2fd1b279f
0.4.0/group/locked/history/settings.new a3fd431d3ee0971c
0.4.0/group/locked/node.json 93a10962177e1460
0.4.0/group/locked/store.redb 4f22d497e0e14f17
0.4.0/group/output.txt 59c8710cd500c5d7
0.4.0/group/worker-token c214c15d67865827
0.4.0/help.txt fac54c5256cb874b
0.4.0/history.ndjson eeb05d2c39a19a81
0.4.0/leader.ndjson 58862dde88584aa4
0.4.0/lease.ndjson 7620675ed48b5e05
0.4.0/metrics.txt 65336bbc8076cf37
0.4.0/openapi.json 647ebcd6e48dd91e
0.4.0/output.txt fd657baadfa44d4e
0.4.0/services.toml cd8809a35424753f
0.4.0/state/1/applier af63a94c860195e3
0.4.0/state/1/cluster.json cd6cefff85afa087
0.4.0/state/1/contacts.json e6fc17eef32046e8
0.4.0/state/1/history/endpoints.base 8fb25216bfa59491
0.4.0/state/1/history/endpoints.new 715059e71b48d337
0.4.0/state/1/history/nodes.base 2b169928fedb8101
0.4.0/state/1/history/nodes.new f06025bf6e846467
0.4.0/state/1/history/settings.base 8fb25216bfa59491
0.4.0/state/1/history/settings.new 48912dd962f2e567
0.4.0/state/1/metadata.json 62338f9cb6fb0ffc
0.4.0/state/1/node.json 70f72fa516c0ed2e
0.4.0/state/1/store.redb b7f86bd741c70e1e
0.4.0/state/2/cluster.json a6edaccc37e014b5
0.4.0/state/2/contacts.json 2720d2b955bafded
0.4.0/state/2/history/endpoints.base 36c8af92342f4440
0.4.0/state/2/history/endpoints.new d91a070c80239c55
0.4.0/state/2/history/nodes.base 7853d0d346d73b7d
0.4.0/state/2/history/nodes.new 671a435e1e535da9
0.4.0/state/2/history/settings.base 36c8af92342f4440
0.4.0/state/2/history/settings.new 293c954c2a0c6135
0.4.0/state/2/node.json 4cb221f6ae86adfe
0.4.0/state/2/store.redb 86640bd23219da01
0.4.0/watch.ndjson a36a6ba0890d01e8
0.5.0/agent-metrics.txt 6169f331032898e2
0.5.0/agent/configs/468e974d7273319d603bfa4e19b353f09e5e07a6da2e0a0a8b090d839774c86b 4db32e6697a8a593
0.5.0/agent/configs/d6fa31be955383319dfdb3536917579381801b2f2ce5510b04b1a63c9dbf2c5a 6cd699b13e6eb865
0.5.0/agent/key 517de6366f5377c2
0.5.0/agent/past.json 180d4abf236b4db8
0.5.0/agent/secrets/2305c33372028de8da4846ee850c9f30c7cca14dd754eabf9b5d75d1eeff367a 8aac9ce77a5906be
0.5.0/agent/secrets/2e2dab2921aed4793909d29ecabb00ce8f3cc6bd15c683c0ae725e19665fb22d 3208473abeb819eb
0.5.0/agent/secrets/b800f2fa239f49bd85f9cbb35e48beeca02b3247807036d9b054634bda5cbdc9 fb8b53f7ed53be3e
0.5.0/agent/volumes.json 6c348e4450db662b
0.5.0/api.ndjson aba6222b7c88c3a7
0.5.0/docker.ndjson ac59e20170ab4ad7
0.5.0/every-variable.j2 486f989fad12a189
0.5.0/golden.txt 3a9c9e5448e25fe2
0.5.0/gossipd.toml 0fcbafc8156421ac
0.5.0/group/agent/past.json 3c74ea64fa896403
0.5.0/group/agent/sealed-key 37e70edca0758c60
0.5.0/group/agent/secrets/1ad7253b1387510d53d5d5a82aa9a3f0486fae0d760405708a8e35ff59c4a798 f7d4310065b549cb
0.5.0/group/agent/secrets/2889fc7caf250ed22fad26c8f7ced6e08aa9f1e1d669ded2e675e5bf22cd9355 f72a0aea74f8735c
0.5.0/group/agent/secrets/395503d07d4d5a38cae38ff125f641fd925040f4f2d2f77dbf440bc120120a59 65b7298cf6c6d1e4
0.5.0/group/agent/secrets/4f5e557a3b791f172f6f274a0ed26dc77049bec663ba4453b6cc1617e18c8030 55ebdb7f427521cc
0.5.0/group/agent/secrets/54c6c404ac09651b376006b2badabb4e0c04d466190624cd36b7bc6c4f1a3fd5 31730d5511553367
0.5.0/group/agent/secrets/578ff672a6ef5c6ebea777e3674fc9af79acfcb9b55adfccee13fb89ea6fcd8b 03b2bc709247316a
0.5.0/group/agent/secrets/adb2047eca0df63552dbf829066bada43ecba0f2cc618092d95cee1300e7e706 be16def5bb9b529e
0.5.0/group/agent/secrets/b7b555603f2a37a5882ffe3577f89f5adacc42c97df5824e7a4a21229bde3fab 8fb13975e251bf41
0.5.0/group/agent/secrets/cd5df55f91d2d40607ddea4a71c99ec570c0d2dd6826f72666b0f851f724b976 13df75d754d716c6
0.5.0/group/agent/secrets/d7f5b3d70c41276b71761bca441036490a39e89c667bee6b5343998151a65690 a3f5d61001b8c923
0.5.0/group/agent/secrets/fbbff374362aa621a3dd62d1f994fe7aad58a6d304e30c8166e12e2e0ee0929f dcd26c251c76d1e5
0.5.0/group/agent/volumes.json 92474f8712f8f6ce
0.5.0/group/api.ndjson 407d03b34e3bc2e2
0.5.0/group/founder-token a69ca6dac8385c81
0.5.0/group/founder/applier af63a84c86019430
0.5.0/group/founder/cluster.json baed60dc348f4157
0.5.0/group/founder/contacts.json 931add5e6049b3a6
0.5.0/group/founder/history/endpoints.base 0463b46d6758a81d
0.5.0/group/founder/history/endpoints.new c574d92897f7f44f
0.5.0/group/founder/history/nodes.base fcf568370a3994b9
0.5.0/group/founder/history/nodes.new d323e84d773a02ed
0.5.0/group/founder/history/settings.base 805d4ff08f82eb4f
0.5.0/group/founder/node.json 92dd98b21ded5e69
0.5.0/group/founder/store.redb 96fa5691cfe5d8a7
0.5.0/group/locked/applier af63a84c86019430
0.5.0/group/locked/cluster.json 5d4b39e8d6140a04
0.5.0/group/locked/contacts.json 6d0392cdcace56ce
0.5.0/group/locked/history/endpoints.base 0463b46d6758a81d
0.5.0/group/locked/history/endpoints.new d7f70fa533ad55eb
0.5.0/group/locked/history/nodes.base fcf568370a3994b9
0.5.0/group/locked/history/nodes.new ac21397b1b3ec60a
0.5.0/group/locked/history/settings.base 805d4ff08f82eb4f
0.5.0/group/locked/history/settings.new 46f6d26c213faa8e
0.5.0/group/locked/node.json 03e667226cf04cc3
0.5.0/group/locked/store.redb ad65353af40bf7d3
0.5.0/group/moved/_data/row b25940ae7f1c618c
0.5.0/group/moved/gossipd-move/seal c7a28622ebbe758e
0.5.0/group/output.txt fab8b0518bfe5e4c
0.5.0/group/worker-token 8df26748f488c66b
0.5.0/help.txt 2bde4f38ee8e1cda
0.5.0/history.ndjson 1e6a5aa7c093ffef
0.5.0/leader.ndjson 58862dde88584aa4
0.5.0/lease.ndjson 418e88fc1230355e
0.5.0/metrics.txt bfc0d385bcf6c191
0.5.0/openapi.json 6505277b5e456dd6
0.5.0/output.txt e59ba79d36887993
0.5.0/services.toml cd8809a35424753f
0.5.0/state/1/applier af63a84c86019430
0.5.0/state/1/cluster.json 1c82d13afdf24208
0.5.0/state/1/contacts.json 52c5089d21869214
0.5.0/state/1/history/endpoints.base 424ff4debb7eb87a
0.5.0/state/1/history/endpoints.new fe2962f78b635d68
0.5.0/state/1/history/nodes.base 2e84268b5d3c2b80
0.5.0/state/1/history/nodes.new 5a5edde1aedebc83
0.5.0/state/1/history/settings.base 424ff4debb7eb87a
0.5.0/state/1/history/settings.new 0cccb98553629465
0.5.0/state/1/metadata.json 62338f9cb6fb0ffc
0.5.0/state/1/node.json 0aba8340db813378
0.5.0/state/1/store.redb 3edd1e906320cb58
0.5.0/state/2/cluster.json ad5f4e227d61546b
0.5.0/state/2/contacts.json 099467dfd01e5b64
0.5.0/state/2/history/endpoints.base 57ab04aefc2fbe8f
0.5.0/state/2/history/endpoints.new 36f34301010139b1
0.5.0/state/2/history/nodes.base 93d38d8fd348e5fd
0.5.0/state/2/history/nodes.new 872a27a2a2d985d7
0.5.0/state/2/history/settings.base 57ab04aefc2fbe8f
0.5.0/state/2/history/settings.new b7a63b9ec01e97c7
0.5.0/state/2/node.json 6f9790cf091268ff
0.5.0/state/2/store.redb 0ecf743e36ba63f8
0.5.0/watch.ndjson 85309be10c1ae48b
0.6.0/agent-metrics.txt 0c8f117cfc7bfac6
0.6.0/agent/configs/468e974d7273319d603bfa4e19b353f09e5e07a6da2e0a0a8b090d839774c86b 4db32e6697a8a593
0.6.0/agent/configs/d6fa31be955383319dfdb3536917579381801b2f2ce5510b04b1a63c9dbf2c5a 6cd699b13e6eb865
0.6.0/agent/key 849e99fea8e3f7d6
0.6.0/agent/past.json 4446c43546303d0e
0.6.0/agent/secrets/0c2536f54dee5f7201edd1931d38261de1ec3ee6f039ee77ba4df94a5cecf85a 5d40f424baef7e1c
0.6.0/agent/secrets/8708775045ce3b1091325504d79b0563eb3d409c489ed9a4fe948967b6b4fe08 e9125ad0c83fc8c3
0.6.0/agent/secrets/fbbf52aeda7d628e39e99547f83c6d1be3a63ef5d78ddb4e86e150bd3f66c218 25ae573f1f5c89ed
0.6.0/agent/volumes.json 17d996f49298f43d
0.6.0/api.ndjson 50472941120adb0e
0.6.0/docker.ndjson 258ddaeb110c334f
0.6.0/every-variable.j2 486f989fad12a189
0.6.0/golden.txt cbf29ce484222325
0.6.0/gossipd.toml 0fcbafc8156421ac
0.6.0/group/agent/past.json c94e0605d2968b4a
0.6.0/group/agent/sealed-key 1e9743501e81771a
0.6.0/group/agent/secrets/ca1510a40169afba8589de01ce6cb24150dddc57676fad0cfb7010924bd53983 4e9fbbc258ee0495
0.6.0/group/agent/volumes.json 6d59125bd9fb5933
0.6.0/group/api.ndjson dc78ad205f0abcb6
0.6.0/group/founder-token fda2ae25bd0969e0
0.6.0/group/founder/applier af63a84c86019430
0.6.0/group/founder/cluster.json 8d98f0cf2d766e91
0.6.0/group/founder/contacts.json 10ebde50d9976135
0.6.0/group/founder/history/endpoints.base a2df4432d56031b1
0.6.0/group/founder/history/endpoints.new 9c41e1500a031eb7
0.6.0/group/founder/history/nodes.base c4d44254e3c69d2b
0.6.0/group/founder/history/nodes.new 1094673d979e9f34
0.6.0/group/founder/history/settings.base be4fc820d20b2a22
0.6.0/group/founder/node.json 5d3aa0f75ef529ce
0.6.0/group/founder/store.redb 869f19ad0de813d0
0.6.0/group/locked/applier af63a84c86019430
0.6.0/group/locked/cluster.json f3437757e5b1949c
0.6.0/group/locked/contacts.json 10ebde50d9976135
0.6.0/group/locked/history/endpoints.base a2df4432d56031b1
0.6.0/group/locked/history/endpoints.new 31a4539d201724b8
0.6.0/group/locked/history/nodes.base c4d44254e3c69d2b
0.6.0/group/locked/history/nodes.new 9edaca241c106aa0
0.6.0/group/locked/history/settings.base be4fc820d20b2a22
0.6.0/group/locked/history/settings.new a5226cb50286a94f
0.6.0/group/locked/node.json a868842e647f97bd
0.6.0/group/locked/store.redb b4d31fe8d146cc39
0.6.0/group/moved/_data/row b25940ae7f1c618c
0.6.0/group/moved/gossipd-move/seal 4c9c4f7d334cbdfb
0.6.0/group/output.txt d73a435c03897e1e
0.6.0/group/services.d/held.toml 86b12e504fb587d1
0.6.0/group/stamps.txt 74dfed6f74e8bf0a
0.6.0/group/worker-token cb7a1713807da121
0.6.0/help.txt 025c586a495279a7
0.6.0/history.ndjson 3bc5d23cdfe93fe3
0.6.0/leader.ndjson 58862dde88584aa4
0.6.0/lease.ndjson df39cdb8abf5bde0
0.6.0/metrics.txt 839b6f8c3bad49a8
0.6.0/openapi.json 6632f2d14844d441
0.6.0/output.txt 11c72aa038f35209
0.6.0/services.toml cd8809a35424753f
0.6.0/state/1/applier af63a84c86019430
0.6.0/state/1/cluster.json 734d4fbfc4c46afd
0.6.0/state/1/contacts.json d858767776729d5d
0.6.0/state/1/history/endpoints.base a3640bf1706f295d
0.6.0/state/1/history/endpoints.new d4b2b77d3ffa84e6
0.6.0/state/1/history/nodes.base d804024217685328
0.6.0/state/1/history/nodes.new 62e9b435ee21a383
0.6.0/state/1/history/settings.base a3640bf1706f295d
0.6.0/state/1/history/settings.new 757bdc698c733fb6
0.6.0/state/1/metadata.json 62338f9cb6fb0ffc
0.6.0/state/1/node.json e3d9f656d0203e91
0.6.0/state/1/store.redb f477981241fbd053
0.6.0/state/2/cluster.json 5bc5c4534ac0460f
0.6.0/state/2/contacts.json 0f5921df39487890
0.6.0/state/2/history/endpoints.base cd219904b667e633
0.6.0/state/2/history/endpoints.new a15de821b00ff78d
0.6.0/state/2/history/nodes.base 882726e416c39170
0.6.0/state/2/history/nodes.new 7e260868c6db7bc3
0.6.0/state/2/history/settings.base cd219904b667e633
0.6.0/state/2/history/settings.new f3b22463808e1315
0.6.0/state/2/node.json 64ab5fb8c440e7d5
0.6.0/state/2/store.redb 7e5f02cde2062fee
0.6.0/watch.ndjson 6b4b5eb676f04531
0.7.0/agent-metrics.txt abf6027855b94a0c
0.7.0/agent/configs/468e974d7273319d603bfa4e19b353f09e5e07a6da2e0a0a8b090d839774c86b 4db32e6697a8a593
0.7.0/agent/configs/d6fa31be955383319dfdb3536917579381801b2f2ce5510b04b1a63c9dbf2c5a 6cd699b13e6eb865
0.7.0/agent/key 98e40edb0bbd6364
0.7.0/agent/past.json 863862b4bf17f5dc
0.7.0/agent/secrets/1df384af1fb148555fa866f93390dcd3868961c04b9c61a2666f1f0f8f9f7c74 5a531963572b4135
0.7.0/agent/secrets/3e7415f79841955d3ac59e9cf8e39732920b00f0bf728f406707ab4d1deaa930 47ee3975488132cc
0.7.0/agent/secrets/8c22fa870848fbee074655f0c3d7dda60191ec39ead0b4593944e53a6ae6ed32 e9bdc5fb38356f08
0.7.0/agent/task-files/site.1.q3wnu654brditvheimrrus27d/0 a9bc80cca21f28b3
0.7.0/agent/volumes.json 692c245fedd48af3
0.7.0/api.ndjson 11116fa220292744
0.7.0/docker.ndjson 4798bababa6b5728
0.7.0/every-variable.j2 486f989fad12a189
0.7.0/golden.txt cbf29ce484222325
0.7.0/gossipd.toml 0fcbafc8156421ac
0.7.0/group/agent/past.json 9eb7b85dc0a6d5cb
0.7.0/group/agent/sealed-key 3a1971683da4a4d4
0.7.0/group/agent/secrets/2ebfd929feb982d402bcb220c796cba14c64b7fabac1669ff3c989fb3a916047 1555fcc6b65c6abe
0.7.0/group/agent/volumes.json ea33910946543ed5
0.7.0/group/api.ndjson 4bc61d1f57f0c47d
0.7.0/group/disk.txt 1a488c75b2eed402
0.7.0/group/founder-token 5453665b46129915
0.7.0/group/founder/applier af63aa4c86019796
0.7.0/group/founder/cluster.json 2ed7accc12a389dc
0.7.0/group/founder/contacts.json 34366e47b5455a19
0.7.0/group/founder/history/endpoints.base 27b3e15a68c713e1
0.7.0/group/founder/history/endpoints.new 7daccf0088fe4b43
0.7.0/group/founder/history/nodes.base b05e0f366ed6a56b
0.7.0/group/founder/history/nodes.new 6cff9be2041d304b
0.7.0/group/founder/history/settings.base 013da58f770f54d0
0.7.0/group/founder/node.json 43d2933f071ae62e
0.7.0/group/founder/store.redb bb28094f48047508
0.7.0/group/locked/applier af63aa4c86019796
0.7.0/group/locked/cluster.json 89d85c0bbdada12a
0.7.0/group/locked/contacts.json d4607875c7add3c1
0.7.0/group/locked/history/endpoints.base 27b3e15a68c713e1
0.7.0/group/locked/history/endpoints.new a20abd8c70565bd8
0.7.0/group/locked/history/nodes.base b05e0f366ed6a56b
0.7.0/group/locked/history/nodes.new f0a1871c8e1ffd58
0.7.0/group/locked/history/settings.base 013da58f770f54d0
0.7.0/group/locked/history/settings.new 5e998529ef8e779d
0.7.0/group/locked/node.json 39c1a7d023b59441
0.7.0/group/locked/store.redb 6c37fa15185cbee2
0.7.0/group/moved/_data/row b25940ae7f1c618c
0.7.0/group/moved/gossipd-move/seal 3521535ca9f2b114
0.7.0/group/output.txt bc6f3e056b0ec472
0.7.0/group/services.d/held.toml 86b12e504fb587d1
0.7.0/group/worker-token 34f352d39551a055
0.7.0/help.txt 6140ab776bf295f1
0.7.0/history.ndjson 36d260584b3eb1b5
0.7.0/leader.ndjson 58862dde88584aa4
0.7.0/lease.ndjson 62ca753e290af12a
0.7.0/metrics.txt 116b92704f5c210f
0.7.0/openapi.json c8df63c20a6a83a4
0.7.0/output.txt c99f217c1101d84e
0.7.0/services.toml cd8809a35424753f
0.7.0/state/1/applier af63aa4c86019796
0.7.0/state/1/cluster.json 690cfdf499bb14b0
0.7.0/state/1/contacts.json 914665626acf6b3a
0.7.0/state/1/history/endpoints.base 5474f5967bd081b8
0.7.0/state/1/history/endpoints.new 521713b122b6540f
0.7.0/state/1/history/nodes.base fb3188f20786bffe
0.7.0/state/1/history/nodes.new 4f5f95039320a464
0.7.0/state/1/history/settings.base 5474f5967bd081b8
0.7.0/state/1/history/settings.new 9e932368ec4c7f8d
0.7.0/state/1/metadata.json 62338f9cb6fb0ffc
0.7.0/state/1/node.json d8ab1ac2dee970b6
0.7.0/state/1/store.redb e8438f7ee03588b4
0.7.0/state/2/cluster.json acd57ecf5c202392
0.7.0/state/2/contacts.json d6b6db437a6193ba
0.7.0/state/2/history/endpoints.base 12879f5ed1f0b891
0.7.0/state/2/history/endpoints.new fa734548d8aabd77
0.7.0/state/2/history/nodes.base 21388b74803349f6
0.7.0/state/2/history/nodes.new 6b8177d8a555be25
0.7.0/state/2/history/settings.base 12879f5ed1f0b891
0.7.0/state/2/history/settings.new 9b6525ef9982b6c9
0.7.0/state/2/node.json 4230e7dea2fd3f12
0.7.0/state/2/store.redb 9f3082b557018f96
0.7.0/watch.ndjson 50f0c1874071998e
0.8.0/agent-metrics.txt 32b3092f357a0aae
0.8.0/agent/configs/468e974d7273319d603bfa4e19b353f09e5e07a6da2e0a0a8b090d839774c86b 4db32e6697a8a593
0.8.0/agent/configs/d6fa31be955383319dfdb3536917579381801b2f2ce5510b04b1a63c9dbf2c5a 6cd699b13e6eb865
0.8.0/agent/key d90620a09810f3d7
0.8.0/agent/past.json c2552693ff0a806c
0.8.0/agent/secrets/cdbe194a4c3dad777427521745517fdeff48e3d2990c6cab10ddc1b398c4ab62 95d9e254a79ed4f7
0.8.0/agent/secrets/e8e03d6c08c634f50656f63c456d4bfb14df4410f7cc97243baec56097937b3b 968a858d3b54cd83
0.8.0/agent/secrets/f318132ee172683d6a0eb750a677c51b8b3890fa0cef4eb734d0486587f29df7 547abe5f15d5792b
0.8.0/agent/task-files/site.1.ew23kxy9qmvg24yvldof0gzh9/0 a9bc80cca21f28b3
0.8.0/agent/volumes.json 6936028e3d5d5177
0.8.0/api.ndjson 61ef725ab5e02dbe
0.8.0/docker.ndjson d286a7458cddce31
0.8.0/every-variable.j2 486f989fad12a189
0.8.0/golden.txt 991a8935193ff41b
0.8.0/gossipd.toml 45a192572317e2bd
0.8.0/group/agent/past.json 05cebc56a8ccd0c6
0.8.0/group/agent/sealed-key b7d0c8b19658ee0c
0.8.0/group/agent/secrets/f970aa3287cba9f2bc4a2d0e74ab0bc7d75753edad63a637a54e63690e481e62 c3c1b9c85fd549ef
0.8.0/group/agent/volumes.json 44dd474a24d07b4b
0.8.0/group/api.ndjson 98453b5b60a6c0c3
0.8.0/group/disk-uuid.txt 2fe5e336c970dc0c
0.8.0/group/disk.txt 4d57fded6ee800c8
0.8.0/group/founder-token cc036e391839508c
0.8.0/group/founder/applier af63b54c8601aa47
0.8.0/group/founder/cluster.json ceb9a539916c7cd9
0.8.0/group/founder/contacts.json 302b340ae7b26051
0.8.0/group/founder/history/endpoints.base bb543b6fe90699fb
0.8.0/group/founder/history/endpoints.new 616dac037aa51b73
0.8.0/group/founder/history/nodes.base cf563286457e325a
0.8.0/group/founder/history/nodes.new 3945ab7d1382207d
0.8.0/group/founder/history/settings.base b0613c6f06308474
0.8.0/group/founder/node.json b08199c0aff7e0ed
0.8.0/group/founder/store.redb 99dd091181610a77
0.8.0/group/locked/applier af63b54c8601aa47
0.8.0/group/locked/cluster.json e0a266e4ee4322b2
0.8.0/group/locked/contacts.json c24e9484cf4c9219
0.8.0/group/locked/history/endpoints.base bb543b6fe90699fb
0.8.0/group/locked/history/endpoints.new 966a4c3cd983ff57
0.8.0/group/locked/history/nodes.base cf563286457e325a
0.8.0/group/locked/history/nodes.new 3bdc0e01803a38e0
0.8.0/group/locked/history/settings.base b0613c6f06308474
0.8.0/group/locked/history/settings.new d78ef247ef62aa95
0.8.0/group/locked/node.json 7d666fcdce333eaa
0.8.0/group/locked/store.redb 41dd887427b3b3fc
0.8.0/group/moved/_data/row b25940ae7f1c618c
0.8.0/group/moved/gossipd-move/seal 6c3fa13caf68f5a5
0.8.0/group/output.txt a0d5109671fb4278
0.8.0/group/services.d/held.toml 86b12e504fb587d1
0.8.0/group/worker-token 8f8a744511ce97f2
0.8.0/help.txt c1e7860a46988806
0.8.0/history.ndjson e67b1138686e3d53
0.8.0/leader.ndjson 58862dde88584aa4
0.8.0/lease.ndjson 6833c36761535c40
0.8.0/metrics.txt 44af24d3e4996aba
0.8.0/openapi.json cf0769eb25d4c6d8
0.8.0/output.txt 0f310ae834f7d68b
0.8.0/services.toml cd8809a35424753f
0.8.0/state/1/applier af63b54c8601aa47
0.8.0/state/1/cluster.json ee275ec3ca86c6f2
0.8.0/state/1/contacts.json c7b151bb11e7ae6d
0.8.0/state/1/history/endpoints.base e69aacfc289eec2d
0.8.0/state/1/history/endpoints.new 18d167f681964910
0.8.0/state/1/history/nodes.base 66c2160ff3ac4308
0.8.0/state/1/history/nodes.new d9908ede3b9f5eb9
0.8.0/state/1/history/settings.base e69aacfc289eec2d
0.8.0/state/1/history/settings.new 47153aa880f76b5a
0.8.0/state/1/metadata.json 62338f9cb6fb0ffc
0.8.0/state/1/node.json 18dd8aecf07548cb
0.8.0/state/1/store.redb c88534471175bda2
0.8.0/state/2/cluster.json 14d7d8ef2564cf34
0.8.0/state/2/contacts.json 42a2235a4d65100d
0.8.0/state/2/history/endpoints.base 981baae1dc3722d6
0.8.0/state/2/history/endpoints.new ce51c8bc1e071f7a
0.8.0/state/2/history/nodes.base ed2f834795a9f64f
0.8.0/state/2/history/nodes.new d44d905efb4de1b3
0.8.0/state/2/history/settings.base 981baae1dc3722d6
0.8.0/state/2/history/settings.new 57794b445bcf7698
0.8.0/state/2/node.json 922aa0b1f895bbb0
0.8.0/state/2/store.redb d5e4630df0786703
0.8.0/watch.ndjson b2e057191fc2df9d
0.9.0/agent-metrics.txt 71eb37b43928c7c4
0.9.0/agent/configs/468e974d7273319d603bfa4e19b353f09e5e07a6da2e0a0a8b090d839774c86b 4db32e6697a8a593
0.9.0/agent/configs/d6fa31be955383319dfdb3536917579381801b2f2ce5510b04b1a63c9dbf2c5a 6cd699b13e6eb865
0.9.0/agent/key a2d37a5ffbd090ca
0.9.0/agent/past.json 82dab0fade2b0da2
0.9.0/agent/secrets/1b5f6b6821d7f27d93971ad68350c94a674a29b1c9cc5da67e5610524f4bb837 28abca1c5f7097a7
0.9.0/agent/secrets/5a4288f0b62415cdaa8c792f2c8bb81ed6f75f3a44b8c418ddcf62b1dc7da69b 330e8c3c0339652f
0.9.0/agent/secrets/a4925eefab3f889886fa5a62f3ed3c435cc87698412d0c2834a68212d6af978a 22b61ca2ee10d276
0.9.0/agent/task-files/site.1.3lj2plskk5lxjdixfloesklm9/0 a9bc80cca21f28b3
0.9.0/agent/volumes.json ba5a9c8b230a4879
0.9.0/api.ndjson d17207008d175419
0.9.0/docker.ndjson 9329b502832dceb8
0.9.0/every-variable.j2 486f989fad12a189
0.9.0/golden.txt cbf29ce484222325
0.9.0/gossipd.toml 45a192572317e2bd
0.9.0/group/agent/past.json d5c80083c64f414a
0.9.0/group/agent/sealed-key 3fe87426dec87787
0.9.0/group/agent/secrets/ee8c9ca06c4e49903360fba9773116266d75c90f2e6f48e0ce520f72147ba7f3 8cdc9bff2af9f97a
0.9.0/group/agent/volumes.json 57b8762e33f056a4
0.9.0/group/api.ndjson 88489993b7eacf15
0.9.0/group/disk-uuid.txt 2fe5e336c970dc0c
0.9.0/group/disk.txt 4d57fded6ee800c8
0.9.0/group/founder-token b8758c0e68987517
0.9.0/group/founder/applier af63b54c8601aa47
0.9.0/group/founder/cluster.json e7e7bd6eb66f07ab
0.9.0/group/founder/contacts.json e707fc9f9402b21a
0.9.0/group/founder/history/endpoints.base c969c88d3f75e02f
0.9.0/group/founder/history/endpoints.new 5a7606616c70c70f
0.9.0/group/founder/history/nodes.base fbad5c448e220fa8
0.9.0/group/founder/history/nodes.new 4c56589922d1b506
0.9.0/group/founder/history/settings.base 33e121b59a1cd199
0.9.0/group/founder/node.json e5c04db0dfa0df1b
0.9.0/group/founder/outages.json be9a706bedc4e0bf
0.9.0/group/founder/store.redb 45111186b03ebaec
0.9.0/group/locked/applier af63b54c8601aa47
0.9.0/group/locked/cluster.json 0be8bc5fbfc4805f
0.9.0/group/locked/contacts.json 55fbf1aa52d82c12
0.9.0/group/locked/history/endpoints.base c969c88d3f75e02f
0.9.0/group/locked/history/endpoints.new d9b382ecc7dfcdee
0.9.0/group/locked/history/nodes.base fbad5c448e220fa8
0.9.0/group/locked/history/nodes.new 162fc14580fc4d9e
0.9.0/group/locked/history/settings.base 33e121b59a1cd199
0.9.0/group/locked/history/settings.new f65246ae47ed6cfb
0.9.0/group/locked/node.json 0981f585c5efe48b
0.9.0/group/locked/outages.json be9a706bedc4e0bf
0.9.0/group/locked/store.redb 38dea3885151d4bf
0.9.0/group/moved/_data/row b25940ae7f1c618c
0.9.0/group/moved/gossipd-move/seal 3b504ed72116b03f
0.9.0/group/notify.ndjson 97ac9459bfffea60
0.9.0/group/output.txt 8e2ebcf11ec681e3
0.9.0/group/services.d/held.toml 86b12e504fb587d1
0.9.0/group/worker-token 3d84f9fe7ffd67a6
0.9.0/help.txt e0d417ad2138dda1
0.9.0/history.ndjson 88e07b56d31fe63f
0.9.0/leader.ndjson 58862dde88584aa4
0.9.0/lease.ndjson ee4ef7ae77c64fa4
0.9.0/metrics.txt dffe6852557f90bb
0.9.0/openapi.json 12175e76b86440df
0.9.0/output.txt b282797ce18a5e55
0.9.0/services.toml cd8809a35424753f
0.9.0/state/1/applier af63b54c8601aa47
0.9.0/state/1/cluster.json 131e101a0ea9dec5
0.9.0/state/1/contacts.json 40f3d46598eec38a
0.9.0/state/1/history/endpoints.base c2e6ada0348d1e6a
0.9.0/state/1/history/endpoints.new fe2ac8721c6c7371
0.9.0/state/1/history/nodes.base f4d53ab69b3a275b
0.9.0/state/1/history/nodes.new 54cf0a85aea73ba0
0.9.0/state/1/history/settings.base c2e6ada0348d1e6a
0.9.0/state/1/history/settings.new 98fa39f81e9c598f
0.9.0/state/1/metadata.json 62338f9cb6fb0ffc
0.9.0/state/1/node.json 191d4d6c2ee4243a
0.9.0/state/1/outages.json a2a2fdc179bde442
0.9.0/state/1/store.redb 64c895b77fcec828
0.9.0/state/2/cluster.json d8d7ca1dd883cdd0
0.9.0/state/2/contacts.json 2bd9731e92cbf48a
0.9.0/state/2/history/endpoints.base 3222d1031fc06f65
0.9.0/state/2/history/endpoints.new 208f639f60c2ac52
0.9.0/state/2/history/nodes.base 04a14086d350f0b5
0.9.0/state/2/history/nodes.new e31b0e2196e28124
0.9.0/state/2/history/settings.base 3222d1031fc06f65
0.9.0/state/2/history/settings.new 31ec167b1252b3bf
0.9.0/state/2/node.json 63dc9e0ad6b6b8eb
0.9.0/state/2/outages.json ea33717d6d88acf4
0.9.0/state/2/store.redb c2bcfc38b684c955
0.9.0/watch.ndjson e721b5d36b0f0c94
";

/// FNV-1a, of the text without the difference between systems in line ends.
fn hash_of(text: &[u8]) -> u64 {
    let bytes = text.iter().filter(|byte| **byte != b'\r');
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// Adds the files below a folder.
fn add_files(folder: &Path, name: &str, records: &mut Vec<String>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = format!("{name}{}", path.file_name().unwrap().display());
        if path.is_dir() {
            add_files(&path, &format!("{name}/"), records);
        } else {
            records.push(format!("{name} {:016x}", hash_of(&fs::read(&path).unwrap())));
        }
    }
}

#[test]
fn records_of_released_versions_never_change() {
    let golden = read("src/core/wire/golden.txt");
    let mut records = Vec::new();
    let mut rest = golden.as_str();
    for minor in 1..env!("CARGO_PKG_VERSION_MINOR").parse::<u32>().unwrap() {
        let [version, next] = [minor, minor + 1].map(|minor| format!("0.{minor}.0"));
        let (part, later) = rest.split_once(&format!("# New in {next}.\n")).unwrap();
        records.push(format!("{version}/golden.txt {:016x}", hash_of(part.as_bytes())));
        rest = later;
    }
    let of_large_config = hash_of(large_config().as_bytes());
    for version in fs::read_dir(root().join("tests/released")).unwrap() {
        let path = version.unwrap().path();
        let version = path.file_name().unwrap().display();
        if path.is_dir() {
            add_files(&path, &format!("{version}/"), &mut records);
        }
        if path.join("agent").is_dir() {
            records.push(format!("{version}/agent/{LARGE_CONFIG} {of_large_config:016x}"));
        }
    }
    records.sort_unstable();
    assert_eq!(records.join("\n"), RECORDS.trim());
}

/// The public structs of a file that programs can build: all their fields are public, and they are not `non_exhaustive`.
fn open_structs(code: &str) -> Vec<&str> {
    let open = code.match_indices("\npub struct ").filter_map(|(at, words)| {
        let (attributes, rest) = (code[..at].rsplit("\n\n").next()?, &code[at + words.len()..]);
        let is_public = match rest.lines().next()?.split_once('(') {
            Some((_, fields)) => fields.starts_with("pub "),
            None => {
                let lines = rest.split("\n}").next()?.lines().filter_map(|line| line.strip_prefix("    "));
                lines.filter(|line| line.starts_with(char::is_lowercase)).all(|field| field.starts_with("pub "))
            }
        };
        rest.split([' ', '<', '(', ';']).next().filter(|_| is_public && !attributes.contains("#[non_exhaustive]"))
    });
    open.collect()
}

#[test]
fn each_struct_that_programs_can_build_is_in_the_test_of_released_fields() {
    let (listed, mut count) = (read("tests/it/released/client_fields.rs"), 0);
    for file in ["src/client/api", "src/client/client", "src/core/record"].into_iter().flat_map(rust_files) {
        // A struct is exported by the module of its file, or by the module of its folder.
        let modules = [file.file_stem(), file.parent().unwrap().file_name()].map(|module| module.unwrap().display());
        for found in open_structs(&without_comments(&code_without_tests(&file))) {
            let has =
                |module| [" {", "(", "::<"].iter().any(|next| listed.contains(&format!("{module}::{found}{next}")));
            assert!(
                modules.iter().any(has),
                "{}: give {found} a line in tests/it/released/client_fields.rs, or make it #[non_exhaustive]",
                name(&file)
            );
            count += 1;
        }
    }
    assert!(count > 100, "{count}");
}

/// If a package changes a file that the operator has edited, dpkg asks which version to keep. An unattended upgrade or downgrade fails then.
#[test]
fn packages_install_the_same_files_in_etc_as_the_released_version() {
    let manifests = read("Cargo.toml") + &read("services/Cargo.toml");
    let in_etc = |line: &str| {
        let [_, source, _, folder, ..] = line.split('"').collect::<Vec<_>>()[..] else { return None };
        let name = source.rsplit('/').next().filter(|_| folder.starts_with("etc/"))?;
        Some(format!("{folder}{name} {:016x}", hash_of(read(source).as_bytes())))
    };
    let released = [
        "etc/gossipd/gossipd.toml e6afa80c2c3f64fb",
        "etc/ufw/applications.d/gossipd 3e36bdfd4b8c8d74",
        "etc/ufw/applications.d/gossipd-overlay ef2941e3c138617d",
        "etc/needrestart/conf.d/gossipd-package.conf e0d6da5218d2e220",
    ];
    assert_eq!(manifests.lines().filter_map(in_etc).collect::<Vec<_>>(), released);
}
