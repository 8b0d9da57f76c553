-- mariadb-dump of MariaDB 10.11, without comments and settings.
CREATE TABLE `events` (
  `id` bigint(20) NOT NULL,
  `name` text NOT NULL
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
INSERT INTO `events` VALUES (1,'\"Zoë\"\n1');
INSERT INTO `events` VALUES (2,'\"Zoë\"\n2');
INSERT INTO `events` VALUES (3,'\"Zoë\"\n3');
INSERT INTO `events` VALUES (4,'\"Zoë\"\n4');
INSERT INTO `events` VALUES (7,'\"Zoë\"\n7');
CREATE TABLE `posts` (
  `id` bigint(20) NOT NULL,
  `likes` bigint(20) NOT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
INSERT INTO `posts` VALUES (1,1);
CREATE TABLE `scatterhoard_batches` (
  `bucket` varbinary(767) NOT NULL,
  `number` bigint(20) NOT NULL,
  `token` bigint(20) NOT NULL,
  PRIMARY KEY (`bucket`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
INSERT INTO `scatterhoard_batches` VALUES (0x6C696B65733A3233,3684553648893956,3684553646841856);
CREATE TABLE `scatterhoard_migrations` (
  `version` bigint(20) NOT NULL,
  `description` text NOT NULL,
  `installed_on` timestamp NOT NULL DEFAULT current_timestamp(),
  `success` tinyint(1) NOT NULL,
  `checksum` blob NOT NULL,
  `execution_time` bigint(20) NOT NULL,
  PRIMARY KEY (`version`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
INSERT INTO `scatterhoard_migrations` VALUES (1,'receipts of batches','2027-01-04 21:34:00',1,0x98CC41EDD96D4090D48E40F241351A7B8B0BF7B963331CAB2C30018B0EDE09B8E6147763760B91C9B715B5C5EEE48FA9,-1);
INSERT INTO `scatterhoard_migrations` VALUES (2,'positions of replays','2027-01-04 21:34:00',1,0x380053B95FBF06F40B757304994DC616E340E712C305D4850642A314CFE437FDFCF7F2B466F05671368AC0B7B34BD637,-1);
CREATE TABLE `scatterhoard_replays` (
  `file` varbinary(767) NOT NULL,
  `position` bigint(20) NOT NULL,
  PRIMARY KEY (`file`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
INSERT INTO `scatterhoard_replays` VALUES (0x6576656E74732E32303236313232322E6C6F673A3231393239343561363933323935346663396262646130363131386633633937,226);
INSERT INTO `scatterhoard_replays` VALUES (0x6576656E74732E32303236313232332E6C6F673A3332653937613765653863666564333431376237326634366662316661656535,81);
