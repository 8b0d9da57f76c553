/*M!999999\- enable the sandbox mode */ 

/*!40101 SET @OLD_CHARACTER_SET_CLIENT=@@CHARACTER_SET_CLIENT */;
/*!40101 SET @OLD_CHARACTER_SET_RESULTS=@@CHARACTER_SET_RESULTS */;
/*!40101 SET @OLD_COLLATION_CONNECTION=@@COLLATION_CONNECTION */;
/*!40101 SET NAMES utf8mb4 */;
/*!40103 SET @OLD_TIME_ZONE=@@TIME_ZONE */;
/*!40103 SET TIME_ZONE='+00:00' */;
/*!40014 SET @OLD_UNIQUE_CHECKS=@@UNIQUE_CHECKS, UNIQUE_CHECKS=0 */;
/*!40014 SET @OLD_FOREIGN_KEY_CHECKS=@@FOREIGN_KEY_CHECKS, FOREIGN_KEY_CHECKS=0 */;
/*!40101 SET @OLD_SQL_MODE=@@SQL_MODE, SQL_MODE='NO_AUTO_VALUE_ON_ZERO' */;
/*!40111 SET @OLD_SQL_NOTES=@@SQL_NOTES, SQL_NOTES=0 */;
DROP TABLE IF EXISTS `Odd.Name`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `Odd.Name` (
  `The Id` char(32) DEFAULT NULL
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `Odd.Name` WRITE;
/*!40000 ALTER TABLE `Odd.Name` DISABLE KEYS */;
INSERT INTO `Odd.Name` VALUES ('A0EEBC999C0B4EF8BB6D6BB9BD380A11');
/*!40000 ALTER TABLE `Odd.Name` ENABLE KEYS */;
UNLOCK TABLES;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_5fe820dc` AFTER INSERT ON `Odd.Name` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(8123452737308800, X'236F6464');
  END;
  IF CONCAT(X'C3A9277320253F3B5C24203A78', CAST(lower(CONCAT(substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 1, 8), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 9, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 13, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 17, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 21))) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(4760776258602507, CONCAT(X'C3A9277320253F3B5C24203A78', CAST(lower(CONCAT(substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 1, 8), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 9, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 13, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 17, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 21))) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_a9d59260` AFTER UPDATE ON `Odd.Name` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(8123452737308800, X'236F6464');
  END;
  IF CONCAT(X'C3A9277320253F3B5C24203A78', CAST(lower(CONCAT(substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 1, 8), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 9, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 13, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 17, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 21))) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(4760776258602507, CONCAT(X'C3A9277320253F3B5C24203A78', CAST(lower(CONCAT(substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 1, 8), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 9, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 13, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 17, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 21))) AS BINARY)));
  END IF;
  IF CONCAT(X'C3A9277320253F3B5C24203A78', CAST(lower(CONCAT(substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 1, 8), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 9, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 13, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 17, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 21))) AS BINARY)) IS NOT NULL AND NOT (CONCAT(X'C3A9277320253F3B5C24203A78', CAST(lower(CONCAT(substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 1, 8), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 9, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 13, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 17, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 21))) AS BINARY)) <=> CONCAT(X'C3A9277320253F3B5C24203A78', CAST(lower(CONCAT(substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 1, 8), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 9, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 13, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 17, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 21))) AS BINARY))) THEN
    CALL `scatterhoard_append_cache`(4760776258602507, CONCAT(X'C3A9277320253F3B5C24203A78', CAST(lower(CONCAT(substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 1, 8), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 9, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 13, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 17, 4), '-', substr(replace(CONVERT(NEW.`The Id` USING utf8mb4), '-', ''), 21))) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_395d38ff` AFTER DELETE ON `Odd.Name` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(8123452737308800, X'236F6464');
  END;
  IF CONCAT(X'C3A9277320253F3B5C24203A78', CAST(lower(CONCAT(substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 1, 8), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 9, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 13, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 17, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 21))) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(4760776258602507, CONCAT(X'C3A9277320253F3B5C24203A78', CAST(lower(CONCAT(substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 1, 8), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 9, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 13, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 17, 4), '-', substr(replace(CONVERT(OLD.`The Id` USING utf8mb4), '-', ''), 21))) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
DROP TABLE IF EXISTS `edited`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `edited` (
  `id` bigint(20) DEFAULT NULL
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `edited` WRITE;
/*!40000 ALTER TABLE `edited` DISABLE KEYS */;
INSERT INTO `edited` VALUES (1);
/*!40000 ALTER TABLE `edited` ENABLE KEYS */;
UNLOCK TABLES;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_40f5763e` AFTER INSERT ON `edited` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(7530541668053729, 'third-constant'); CALL `scatterhoard_append_cache`(1095338469578184, 'third:'); CALL `scatterhoard_append_cache`(2635419523249769, X'2374686972642D616C6C');
  END;
  IF CONCAT('third-constant') IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(7530541668053729, CONCAT('third-constant'));
  END IF;
  IF CONCAT('third:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(722944203696156, CONCAT('third:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)));
  END IF;
  IF CONCAT(X'2374686972642D7461673A', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(2624161673792693, CONCAT(X'2374686972642D7461673A', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_cea00407` AFTER UPDATE ON `edited` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(7530541668053729, 'third-constant'); CALL `scatterhoard_append_cache`(1095338469578184, 'third:'); CALL `scatterhoard_append_cache`(2635419523249769, X'2374686972642D616C6C');
  END;
  IF CONCAT('third-constant') IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(7530541668053729, CONCAT('third-constant'));
  END IF;
  IF CONCAT('third:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(722944203696156, CONCAT('third:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)));
  END IF;
  IF CONCAT(X'2374686972642D7461673A', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(2624161673792693, CONCAT(X'2374686972642D7461673A', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)));
  END IF;
  IF CONCAT('third:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) IS NOT NULL AND NOT (CONCAT('third:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) <=> CONCAT('third:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY))) THEN
    CALL `scatterhoard_append_cache`(722944203696156, CONCAT('third:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)));
  END IF;
  IF CONCAT(X'2374686972642D7461673A', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) IS NOT NULL AND NOT (CONCAT(X'2374686972642D7461673A', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) <=> CONCAT(X'2374686972642D7461673A', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY))) THEN
    CALL `scatterhoard_append_cache`(2624161673792693, CONCAT(X'2374686972642D7461673A', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_135cd74d` AFTER DELETE ON `edited` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(7530541668053729, 'third-constant'); CALL `scatterhoard_append_cache`(1095338469578184, 'third:'); CALL `scatterhoard_append_cache`(2635419523249769, X'2374686972642D616C6C');
  END;
  IF CONCAT('third-constant') IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(7530541668053729, CONCAT('third-constant'));
  END IF;
  IF CONCAT('third:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(722944203696156, CONCAT('third:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)));
  END IF;
  IF CONCAT(X'2374686972642D7461673A', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(2624161673792693, CONCAT(X'2374686972642D7461673A', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
DROP TABLE IF EXISTS `items`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `items` (
  `id` int(11) DEFAULT NULL
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `items` WRITE;
/*!40000 ALTER TABLE `items` DISABLE KEYS */;
INSERT INTO `items` VALUES (1);
/*!40000 ALTER TABLE `items` ENABLE KEYS */;
UNLOCK TABLES;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'STRICT_TRANS_TABLES,ERROR_FOR_DIVISION_BY_ZERO,NO_AUTO_CREATE_USER,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_printed-2_2d1a1b0b` AFTER INSERT ON `items` FOR EACH ROW BEGIN
      DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
        DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
          DECLARE EXIT HANDLER FOR 1146 BEGIN END;
          INSERT INTO `scatterhoard_skipped_printed-2` () VALUES ();
        END;
        CALL `scatterhoard_append_printed-2`(4811071935298537, 'item:');
      END;
      IF CONCAT('item:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
        CALL `scatterhoard_append_printed-2`(2807233776079699, CONCAT('item:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)));
      END IF;
    END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'STRICT_TRANS_TABLES,ERROR_FOR_DIVISION_BY_ZERO,NO_AUTO_CREATE_USER,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_printed-2_52e9bfad` AFTER UPDATE ON `items` FOR EACH ROW BEGIN
      DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
        DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
          DECLARE EXIT HANDLER FOR 1146 BEGIN END;
          INSERT INTO `scatterhoard_skipped_printed-2` () VALUES ();
        END;
        CALL `scatterhoard_append_printed-2`(4811071935298537, 'item:');
      END;
      IF CONCAT('item:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
        CALL `scatterhoard_append_printed-2`(2807233776079699, CONCAT('item:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)));
      END IF;
      IF CONCAT('item:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) IS NOT NULL AND NOT (CONCAT('item:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) <=> CONCAT('item:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY))) THEN
        CALL `scatterhoard_append_printed-2`(2807233776079699, CONCAT('item:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)));
      END IF;
    END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'STRICT_TRANS_TABLES,ERROR_FOR_DIVISION_BY_ZERO,NO_AUTO_CREATE_USER,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_printed-2_8e5ba541` AFTER DELETE ON `items` FOR EACH ROW BEGIN
      DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
        DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
          DECLARE EXIT HANDLER FOR 1146 BEGIN END;
          INSERT INTO `scatterhoard_skipped_printed-2` () VALUES ();
        END;
        CALL `scatterhoard_append_printed-2`(4811071935298537, 'item:');
      END;
      IF CONCAT('item:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
        CALL `scatterhoard_append_printed-2`(2807233776079699, CONCAT('item:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)));
      END IF;
    END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
DROP TABLE IF EXISTS `logs`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `logs` (
  `id` int(11) NOT NULL,
  `parent` int(11) DEFAULT NULL,
  PRIMARY KEY (`id`),
  KEY `parent` (`parent`),
  CONSTRAINT `logs_ibfk_1` FOREIGN KEY (`parent`) REFERENCES `logs` (`id`) ON DELETE CASCADE
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `logs` WRITE;
/*!40000 ALTER TABLE `logs` DISABLE KEYS */;
/*!40000 ALTER TABLE `logs` ENABLE KEYS */;
UNLOCK TABLES;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_c9a76065` AFTER INSERT ON `logs` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(74376242850475, 'log:');
  END;
  IF CONCAT('log:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(8783181805364029, CONCAT('log:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_99f61025` AFTER UPDATE ON `logs` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(74376242850475, 'log:');
  END;
  IF CONCAT('log:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(8783181805364029, CONCAT('log:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)));
  END IF;
  IF CONCAT('log:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) IS NOT NULL AND NOT (CONCAT('log:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) <=> CONCAT('log:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY))) THEN
    CALL `scatterhoard_append_cache`(8783181805364029, CONCAT('log:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_d4ebf023` BEFORE DELETE ON `logs` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(74376242850475, 'log:');
  END;
  BEGIN
  DECLARE scatterhoard_count BIGINT;
  DECLARE EXIT HANDLER FOR 1442 BEGIN END;
  SELECT COUNT(*) INTO scatterhoard_count FROM `logs` AS r WHERE r.`parent` = OLD.`id` FOR UPDATE;
  END;
  IF EXISTS (SELECT 1 FROM `logs` AS r WHERE r.`parent` = OLD.`id` LIMIT 18446744073709551615 LOCK IN SHARE MODE) THEN
    CALL `scatterhoard_append_cache`(74376242850475, 'log:');
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_29b6592f` AFTER DELETE ON `logs` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(74376242850475, 'log:');
  END;
  IF CONCAT('log:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(8783181805364029, CONCAT('log:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
DROP TABLE IF EXISTS `mails`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `mails` (
  `address` text DEFAULT NULL
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `mails` WRITE;
/*!40000 ALTER TABLE `mails` DISABLE KEYS */;
INSERT INTO `mails` VALUES ('Ann@Example');
/*!40000 ALTER TABLE `mails` ENABLE KEYS */;
UNLOCK TABLES;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_3567854c` AFTER INSERT ON `mails` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(2974601970281543, 'mail:');
  END;
  IF CONCAT('mail:', CAST(lower(CONVERT(NEW.`address` USING utf8mb4)) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(3271047178344624, CONCAT('mail:', CAST(lower(CONVERT(NEW.`address` USING utf8mb4)) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_fe4e94f2` AFTER UPDATE ON `mails` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(2974601970281543, 'mail:');
  END;
  IF CONCAT('mail:', CAST(lower(CONVERT(OLD.`address` USING utf8mb4)) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(3271047178344624, CONCAT('mail:', CAST(lower(CONVERT(OLD.`address` USING utf8mb4)) AS BINARY)));
  END IF;
  IF CONCAT('mail:', CAST(lower(CONVERT(NEW.`address` USING utf8mb4)) AS BINARY)) IS NOT NULL AND NOT (CONCAT('mail:', CAST(lower(CONVERT(NEW.`address` USING utf8mb4)) AS BINARY)) <=> CONCAT('mail:', CAST(lower(CONVERT(OLD.`address` USING utf8mb4)) AS BINARY))) THEN
    CALL `scatterhoard_append_cache`(3271047178344624, CONCAT('mail:', CAST(lower(CONVERT(NEW.`address` USING utf8mb4)) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_c7ebb63f` AFTER DELETE ON `mails` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(2974601970281543, 'mail:');
  END;
  IF CONCAT('mail:', CAST(lower(CONVERT(OLD.`address` USING utf8mb4)) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(3271047178344624, CONCAT('mail:', CAST(lower(CONVERT(OLD.`address` USING utf8mb4)) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
DROP TABLE IF EXISTS `notes`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `notes` (
  `title` text DEFAULT NULL
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `notes` WRITE;
/*!40000 ALTER TABLE `notes` DISABLE KEYS */;
INSERT INTO `notes` VALUES ('0000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000');
/*!40000 ALTER TABLE `notes` ENABLE KEYS */;
UNLOCK TABLES;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_df113142` AFTER INSERT ON `notes` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(5543348225576188, 'note:');
  END;
  IF CONCAT('note:', CAST(CONVERT(NEW.`title` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(3082236066444105, CONCAT('note:', CAST(CONVERT(NEW.`title` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_b323a41d` AFTER UPDATE ON `notes` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(5543348225576188, 'note:');
  END;
  IF CONCAT('note:', CAST(CONVERT(OLD.`title` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(3082236066444105, CONCAT('note:', CAST(CONVERT(OLD.`title` USING utf8mb4) AS BINARY)));
  END IF;
  IF CONCAT('note:', CAST(CONVERT(NEW.`title` USING utf8mb4) AS BINARY)) IS NOT NULL AND NOT (CONCAT('note:', CAST(CONVERT(NEW.`title` USING utf8mb4) AS BINARY)) <=> CONCAT('note:', CAST(CONVERT(OLD.`title` USING utf8mb4) AS BINARY))) THEN
    CALL `scatterhoard_append_cache`(3082236066444105, CONCAT('note:', CAST(CONVERT(NEW.`title` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_4fcc059c` AFTER DELETE ON `notes` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(5543348225576188, 'note:');
  END;
  IF CONCAT('note:', CAST(CONVERT(OLD.`title` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(3082236066444105, CONCAT('note:', CAST(CONVERT(OLD.`title` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
DROP TABLE IF EXISTS `orders`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `orders` (
  `id` int(11) NOT NULL,
  `buyer` int(11) DEFAULT NULL,
  PRIMARY KEY (`id`),
  KEY `buyer` (`buyer`),
  CONSTRAINT `orders_ibfk_1` FOREIGN KEY (`buyer`) REFERENCES `users` (`id`) ON DELETE CASCADE ON UPDATE CASCADE
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `orders` WRITE;
/*!40000 ALTER TABLE `orders` DISABLE KEYS */;
INSERT INTO `orders` VALUES (2,2);
INSERT INTO `orders` VALUES (3,3);
/*!40000 ALTER TABLE `orders` ENABLE KEYS */;
UNLOCK TABLES;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_d91c086f` AFTER INSERT ON `orders` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(3953739492781350, 'order:');
  END;
  IF CONCAT('order:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(5145257801917871, CONCAT('order:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_1fdcb8cb` AFTER UPDATE ON `orders` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(3953739492781350, 'order:');
  END;
  IF CONCAT('order:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(5145257801917871, CONCAT('order:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)));
  END IF;
  IF CONCAT('order:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) IS NOT NULL AND NOT (CONCAT('order:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) <=> CONCAT('order:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY))) THEN
    CALL `scatterhoard_append_cache`(5145257801917871, CONCAT('order:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_be4d52cf` AFTER DELETE ON `orders` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(3953739492781350, 'order:');
  END;
  IF CONCAT('order:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(5145257801917871, CONCAT('order:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
DROP TABLE IF EXISTS `pairs`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `pairs` (
  `id` binary(16) DEFAULT NULL
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `pairs` WRITE;
/*!40000 ALTER TABLE `pairs` DISABLE KEYS */;
INSERT INTO `pairs` VALUES (0xA0EEBC999C0B4EF8BB6D6BB9BD380A11);
/*!40000 ALTER TABLE `pairs` ENABLE KEYS */;
UNLOCK TABLES;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_bb61203c` AFTER INSERT ON `pairs` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(4036955913945598, 'pair:');
  END;
  IF CONCAT('pair:', CAST(lower(CONCAT(substr(replace(HEX(NEW.`id`), '-', ''), 1, 8), '-', substr(replace(HEX(NEW.`id`), '-', ''), 9, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 13, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 17, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 21))) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(6238292147396146, CONCAT('pair:', CAST(lower(CONCAT(substr(replace(HEX(NEW.`id`), '-', ''), 1, 8), '-', substr(replace(HEX(NEW.`id`), '-', ''), 9, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 13, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 17, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 21))) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_5fcc9c53` AFTER UPDATE ON `pairs` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(4036955913945598, 'pair:');
  END;
  IF CONCAT('pair:', CAST(lower(CONCAT(substr(replace(HEX(OLD.`id`), '-', ''), 1, 8), '-', substr(replace(HEX(OLD.`id`), '-', ''), 9, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 13, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 17, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 21))) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(6238292147396146, CONCAT('pair:', CAST(lower(CONCAT(substr(replace(HEX(OLD.`id`), '-', ''), 1, 8), '-', substr(replace(HEX(OLD.`id`), '-', ''), 9, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 13, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 17, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 21))) AS BINARY)));
  END IF;
  IF CONCAT('pair:', CAST(lower(CONCAT(substr(replace(HEX(NEW.`id`), '-', ''), 1, 8), '-', substr(replace(HEX(NEW.`id`), '-', ''), 9, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 13, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 17, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 21))) AS BINARY)) IS NOT NULL AND NOT (CONCAT('pair:', CAST(lower(CONCAT(substr(replace(HEX(NEW.`id`), '-', ''), 1, 8), '-', substr(replace(HEX(NEW.`id`), '-', ''), 9, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 13, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 17, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 21))) AS BINARY)) <=> CONCAT('pair:', CAST(lower(CONCAT(substr(replace(HEX(OLD.`id`), '-', ''), 1, 8), '-', substr(replace(HEX(OLD.`id`), '-', ''), 9, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 13, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 17, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 21))) AS BINARY))) THEN
    CALL `scatterhoard_append_cache`(6238292147396146, CONCAT('pair:', CAST(lower(CONCAT(substr(replace(HEX(NEW.`id`), '-', ''), 1, 8), '-', substr(replace(HEX(NEW.`id`), '-', ''), 9, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 13, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 17, 4), '-', substr(replace(HEX(NEW.`id`), '-', ''), 21))) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_efca5434` AFTER DELETE ON `pairs` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(4036955913945598, 'pair:');
  END;
  IF CONCAT('pair:', CAST(lower(CONCAT(substr(replace(HEX(OLD.`id`), '-', ''), 1, 8), '-', substr(replace(HEX(OLD.`id`), '-', ''), 9, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 13, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 17, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 21))) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(6238292147396146, CONCAT('pair:', CAST(lower(CONCAT(substr(replace(HEX(OLD.`id`), '-', ''), 1, 8), '-', substr(replace(HEX(OLD.`id`), '-', ''), 9, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 13, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 17, 4), '-', substr(replace(HEX(OLD.`id`), '-', ''), 21))) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
DROP TABLE IF EXISTS `posts`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `posts` (
  `id` int(11) NOT NULL,
  `site` text DEFAULT NULL,
  `slug` varchar(9) DEFAULT NULL,
  `likes` int(11) DEFAULT NULL,
  PRIMARY KEY (`id`),
  UNIQUE KEY `slug` (`slug`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `posts` WRITE;
/*!40000 ALTER TABLE `posts` DISABLE KEYS */;
INSERT INTO `posts` VALUES (1,'a','x:\\y',1);
INSERT INTO `posts` VALUES (2,'b','zwei',0);
INSERT INTO `posts` VALUES (4,'d','four',0);
INSERT INTO `posts` VALUES (5,NULL,NULL,NULL);
INSERT INTO `posts` VALUES (6,NULL,NULL,NULL);
/*!40000 ALTER TABLE `posts` ENABLE KEYS */;
UNLOCK TABLES;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_30de0ae3` AFTER INSERT ON `posts` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(8936903119094764, 'front'); CALL `scatterhoard_append_cache`(9006019185269759, 'post:'); CALL `scatterhoard_append_cache`(1788482593214235, X'2366656564'); CALL `scatterhoard_append_cache`(6725874996526817, X'23706F737473');
  END;
  IF CONCAT('front') IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(8936903119094764, CONCAT('front'));
  END IF;
  IF CONCAT('post:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(3380397947249842, CONCAT('post:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)));
  END IF;
  IF CONCAT('post:', replace(replace(CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':')), ':', replace(replace(CAST(CONVERT(NEW.`slug` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':'))) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(7408685492348571, CONCAT('post:', replace(replace(CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':')), ':', replace(replace(CAST(CONVERT(NEW.`slug` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':'))));
  END IF;
  IF CONCAT('post:', CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY), '/', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY), '.html') IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(4990408893839648, CONCAT('post:', CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY), '/', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY), '.html'));
  END IF;
  IF CONCAT(X'2366656564') IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(1788482593214235, CONCAT(X'2366656564'));
  END IF;
  IF CONCAT(X'23736974653A', CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(1453311380111633, CONCAT(X'23736974653A', CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_06c3348c` AFTER UPDATE ON `posts` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(8936903119094764, 'front'); CALL `scatterhoard_append_cache`(9006019185269759, 'post:'); CALL `scatterhoard_append_cache`(1788482593214235, X'2366656564'); CALL `scatterhoard_append_cache`(6725874996526817, X'23706F737473');
  END;
  IF CONCAT('front') IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(8936903119094764, CONCAT('front'));
  END IF;
  IF CONCAT('post:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(3380397947249842, CONCAT('post:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)));
  END IF;
  IF CONCAT('post:', replace(replace(CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':')), ':', replace(replace(CAST(CONVERT(OLD.`slug` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':'))) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(7408685492348571, CONCAT('post:', replace(replace(CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':')), ':', replace(replace(CAST(CONVERT(OLD.`slug` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':'))));
  END IF;
  IF CONCAT('post:', CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY), '/', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY), '.html') IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(4990408893839648, CONCAT('post:', CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY), '/', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY), '.html'));
  END IF;
  IF CONCAT(X'2366656564') IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(1788482593214235, CONCAT(X'2366656564'));
  END IF;
  IF CONCAT(X'23736974653A', CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(1453311380111633, CONCAT(X'23736974653A', CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY)));
  END IF;
  IF CONCAT('post:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) IS NOT NULL AND NOT (CONCAT('post:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) <=> CONCAT('post:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY))) THEN
    CALL `scatterhoard_append_cache`(3380397947249842, CONCAT('post:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)));
  END IF;
  IF CONCAT('post:', replace(replace(CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':')), ':', replace(replace(CAST(CONVERT(NEW.`slug` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':'))) IS NOT NULL AND NOT (CONCAT('post:', replace(replace(CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':')), ':', replace(replace(CAST(CONVERT(NEW.`slug` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':'))) <=> CONCAT('post:', replace(replace(CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':')), ':', replace(replace(CAST(CONVERT(OLD.`slug` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':')))) THEN
    CALL `scatterhoard_append_cache`(7408685492348571, CONCAT('post:', replace(replace(CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':')), ':', replace(replace(CAST(CONVERT(NEW.`slug` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':'))));
  END IF;
  IF CONCAT('post:', CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY), '/', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY), '.html') IS NOT NULL AND NOT (CONCAT('post:', CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY), '/', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY), '.html') <=> CONCAT('post:', CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY), '/', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY), '.html')) THEN
    CALL `scatterhoard_append_cache`(4990408893839648, CONCAT('post:', CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY), '/', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY), '.html'));
  END IF;
  IF CONCAT(X'23736974653A', CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY)) IS NOT NULL AND NOT (CONCAT(X'23736974653A', CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY)) <=> CONCAT(X'23736974653A', CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY))) THEN
    CALL `scatterhoard_append_cache`(1453311380111633, CONCAT(X'23736974653A', CAST(CONVERT(NEW.`site` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_cbcce3d2` AFTER DELETE ON `posts` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(8936903119094764, 'front'); CALL `scatterhoard_append_cache`(9006019185269759, 'post:'); CALL `scatterhoard_append_cache`(1788482593214235, X'2366656564'); CALL `scatterhoard_append_cache`(6725874996526817, X'23706F737473');
  END;
  IF CONCAT('front') IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(8936903119094764, CONCAT('front'));
  END IF;
  IF CONCAT('post:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(3380397947249842, CONCAT('post:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)));
  END IF;
  IF CONCAT('post:', replace(replace(CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':')), ':', replace(replace(CAST(CONVERT(OLD.`slug` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':'))) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(7408685492348571, CONCAT('post:', replace(replace(CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':')), ':', replace(replace(CAST(CONVERT(OLD.`slug` USING utf8mb4) AS BINARY), X'5C', CONCAT(X'5C', X'5C')), ':', CONCAT(X'5C', ':'))));
  END IF;
  IF CONCAT('post:', CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY), '/', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY), '.html') IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(4990408893839648, CONCAT('post:', CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY), '/', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY), '.html'));
  END IF;
  IF CONCAT(X'2366656564') IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(1788482593214235, CONCAT(X'2366656564'));
  END IF;
  IF CONCAT(X'23736974653A', CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(1453311380111633, CONCAT(X'23736974653A', CAST(CONVERT(OLD.`site` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
DROP TABLE IF EXISTS `scatterhoard_outbox_cache`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `scatterhoard_outbox_cache` (
  `id` bigint(20) NOT NULL AUTO_INCREMENT,
  `template` bigint(20) NOT NULL DEFAULT 0,
  `created` datetime(6) NOT NULL DEFAULT utc_timestamp(6),
  `name` longblob NOT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB AUTO_INCREMENT=45 DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `scatterhoard_outbox_cache` WRITE;
/*!40000 ALTER TABLE `scatterhoard_outbox_cache` DISABLE KEYS */;
INSERT INTO `scatterhoard_outbox_cache` VALUES (1,6650325500352392,'2027-01-09 18:45:21.266277',0x66697273742D636F6E7374616E74);
INSERT INTO `scatterhoard_outbox_cache` VALUES (2,7521724184948663,'2027-01-09 18:45:21.266277',0x66697273743A31);
INSERT INTO `scatterhoard_outbox_cache` VALUES (3,7393867680348472,'2027-01-09 18:45:21.266277',0x2366697273742D7461673A31);
INSERT INTO `scatterhoard_outbox_cache` VALUES (5,2023498549294061,'2027-01-09 18:45:23.178742',0x7365636F6E642D636F6E7374616E74);
INSERT INTO `scatterhoard_outbox_cache` VALUES (6,8290465252513540,'2027-01-09 18:45:23.178742',0x7365636F6E643A);
INSERT INTO `scatterhoard_outbox_cache` VALUES (7,5714013566010543,'2027-01-09 18:45:23.178742',0x237365636F6E642D616C6C);
INSERT INTO `scatterhoard_outbox_cache` VALUES (9,7530541668053729,'2027-01-09 18:45:26.107296',0x74686972642D636F6E7374616E74);
INSERT INTO `scatterhoard_outbox_cache` VALUES (10,1095338469578184,'2027-01-09 18:45:26.107296',0x74686972643A);
INSERT INTO `scatterhoard_outbox_cache` VALUES (11,2635419523249769,'2027-01-09 18:45:26.107296',0x2374686972642D616C6C);
INSERT INTO `scatterhoard_outbox_cache` VALUES (12,8936903119094764,'2027-01-09 18:45:27.661060',0x66726F6E74);
INSERT INTO `scatterhoard_outbox_cache` VALUES (13,3380397947249842,'2027-01-09 18:45:27.661060',0x706F73743A31);
INSERT INTO `scatterhoard_outbox_cache` VALUES (14,7408685492348571,'2027-01-09 18:45:27.661060',0x706F73743A613A785C3A5C5C79);
INSERT INTO `scatterhoard_outbox_cache` VALUES (15,4990408893839648,'2027-01-09 18:45:27.661060',0x706F73743A612F312E68746D6C);
INSERT INTO `scatterhoard_outbox_cache` VALUES (16,1788482593214235,'2027-01-09 18:45:27.661060',0x2366656564);
INSERT INTO `scatterhoard_outbox_cache` VALUES (17,1453311380111633,'2027-01-09 18:45:27.661060',0x23736974653A61);
INSERT INTO `scatterhoard_outbox_cache` VALUES (18,8936903119094764,'2027-01-09 18:45:27.670464',0x66726F6E74);
INSERT INTO `scatterhoard_outbox_cache` VALUES (19,3380397947249842,'2027-01-09 18:45:27.670464',0x706F73743A32);
INSERT INTO `scatterhoard_outbox_cache` VALUES (20,7408685492348571,'2027-01-09 18:45:27.670464',0x706F73743A623A74776F);
INSERT INTO `scatterhoard_outbox_cache` VALUES (21,4990408893839648,'2027-01-09 18:45:27.670464',0x706F73743A622F322E68746D6C);
INSERT INTO `scatterhoard_outbox_cache` VALUES (22,1788482593214235,'2027-01-09 18:45:27.670464',0x2366656564);
INSERT INTO `scatterhoard_outbox_cache` VALUES (23,1453311380111633,'2027-01-09 18:45:27.670464',0x23736974653A62);
INSERT INTO `scatterhoard_outbox_cache` VALUES (24,7408685492348571,'2027-01-09 18:45:27.670464',0x706F73743A623A7A776569);
INSERT INTO `scatterhoard_outbox_cache` VALUES (25,8936903119094764,'2027-01-09 18:45:27.687374',0x66726F6E74);
INSERT INTO `scatterhoard_outbox_cache` VALUES (26,3380397947249842,'2027-01-09 18:45:27.687374',0x706F73743A33);
INSERT INTO `scatterhoard_outbox_cache` VALUES (27,7408685492348571,'2027-01-09 18:45:27.687374',0x706F73743A633A7468726565);
INSERT INTO `scatterhoard_outbox_cache` VALUES (28,4990408893839648,'2027-01-09 18:45:27.687374',0x706F73743A632F332E68746D6C);
INSERT INTO `scatterhoard_outbox_cache` VALUES (29,1788482593214235,'2027-01-09 18:45:27.687374',0x2366656564);
INSERT INTO `scatterhoard_outbox_cache` VALUES (30,1453311380111633,'2027-01-09 18:45:27.687374',0x23736974653A63);
INSERT INTO `scatterhoard_outbox_cache` VALUES (31,8936903119094764,'2027-01-09 18:45:27.693539',0x66726F6E74);
INSERT INTO `scatterhoard_outbox_cache` VALUES (32,3380397947249842,'2027-01-09 18:45:27.693539',0x706F73743A35);
INSERT INTO `scatterhoard_outbox_cache` VALUES (33,1788482593214235,'2027-01-09 18:45:27.693539',0x2366656564);
INSERT INTO `scatterhoard_outbox_cache` VALUES (34,8936903119094764,'2027-01-09 18:45:27.693539',0x66726F6E74);
INSERT INTO `scatterhoard_outbox_cache` VALUES (35,3380397947249842,'2027-01-09 18:45:27.693539',0x706F73743A36);
INSERT INTO `scatterhoard_outbox_cache` VALUES (36,1788482593214235,'2027-01-09 18:45:27.693539',0x2366656564);
INSERT INTO `scatterhoard_outbox_cache` VALUES (37,3271047178344624,'2027-01-09 18:45:27.699372',0x6D61696C3A616E6E406578616D706C65);
INSERT INTO `scatterhoard_outbox_cache` VALUES (38,4760776258602507,'2027-01-09 18:45:27.704996',0xC3A9277320253F3B5C24203A7861306565626339392D396330622D346566382D626236642D366262396264333830613131);
INSERT INTO `scatterhoard_outbox_cache` VALUES (39,3082236066444105,'2027-01-09 18:45:27.793584',0x6E6F74653A30303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030303030);
INSERT INTO `scatterhoard_outbox_cache` VALUES (40,6238292147396146,'2027-01-09 18:45:27.933682',0x706169723A61306565626339392D396330622D346566382D626236642D366262396264333830613131);
INSERT INTO `scatterhoard_outbox_cache` VALUES (41,5145257801917871,'2027-01-09 18:45:27.943964',0x6F726465723A31);
INSERT INTO `scatterhoard_outbox_cache` VALUES (42,4486984913317150,'2027-01-09 18:45:27.943964',0x757365723A31);
INSERT INTO `scatterhoard_outbox_cache` VALUES (43,74376242850475,'2027-01-09 18:45:27.950545',0x6C6F673A);
INSERT INTO `scatterhoard_outbox_cache` VALUES (44,8783181805364029,'2027-01-09 18:45:27.950545',0x6C6F673A31);
/*!40000 ALTER TABLE `scatterhoard_outbox_cache` ENABLE KEYS */;
UNLOCK TABLES;
DROP TABLE IF EXISTS `scatterhoard_outbox_printed-2`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `scatterhoard_outbox_printed-2` (
  `id` bigint(20) NOT NULL AUTO_INCREMENT,
  `template` bigint(20) NOT NULL DEFAULT 0,
  `created` datetime(6) NOT NULL DEFAULT utc_timestamp(6),
  `name` longblob NOT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB AUTO_INCREMENT=3 DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `scatterhoard_outbox_printed-2` WRITE;
/*!40000 ALTER TABLE `scatterhoard_outbox_printed-2` DISABLE KEYS */;
INSERT INTO `scatterhoard_outbox_printed-2` VALUES (2,2807233776079699,'2027-01-09 18:45:27.918882',0x6974656D3A31);
/*!40000 ALTER TABLE `scatterhoard_outbox_printed-2` ENABLE KEYS */;
UNLOCK TABLES;
DROP TABLE IF EXISTS `scatterhoard_skipped_cache`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `scatterhoard_skipped_cache` (
  `id` bigint(20) NOT NULL AUTO_INCREMENT,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `scatterhoard_skipped_cache` WRITE;
/*!40000 ALTER TABLE `scatterhoard_skipped_cache` DISABLE KEYS */;
INSERT INTO `scatterhoard_skipped_cache` VALUES (-2);
/*!40000 ALTER TABLE `scatterhoard_skipped_cache` ENABLE KEYS */;
UNLOCK TABLES;
DROP TABLE IF EXISTS `scatterhoard_skipped_printed-2`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `scatterhoard_skipped_printed-2` (
  `id` bigint(20) NOT NULL AUTO_INCREMENT,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `scatterhoard_skipped_printed-2` WRITE;
/*!40000 ALTER TABLE `scatterhoard_skipped_printed-2` DISABLE KEYS */;
INSERT INTO `scatterhoard_skipped_printed-2` VALUES (-2);
/*!40000 ALTER TABLE `scatterhoard_skipped_printed-2` ENABLE KEYS */;
UNLOCK TABLES;
DROP TABLE IF EXISTS `scatterhoard_templates_cache`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `scatterhoard_templates_cache` (
  `id` bigint(20) NOT NULL,
  `kind` blob NOT NULL,
  `pattern` blob NOT NULL,
  `is_retired` bigint(20) NOT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `scatterhoard_templates_cache` WRITE;
/*!40000 ALTER TABLE `scatterhoard_templates_cache` DISABLE KEYS */;
INSERT INTO `scatterhoard_templates_cache` VALUES (74376242850475,0x707265666978,0x6C6F673A,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (722944203696156,0x6B6579,0x74686972643A247B69647D,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (744954341729862,0x707265666978,0x757365723A,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (1095338469578184,0x707265666978,0x74686972643A,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (1453311380111633,0x746167,0x23736974653A247B736974657D,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (1788482593214235,0x746167,0x2366656564,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (2023498549294061,0x6B6579,0x7365636F6E642D636F6E7374616E74,1);
INSERT INTO `scatterhoard_templates_cache` VALUES (2624161673792693,0x746167,0x2374686972642D7461673A247B69647D,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (2635419523249769,0x746167,0x2374686972642D616C6C,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (2974601970281543,0x707265666978,0x6D61696C3A,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (3082236066444105,0x6B6579,0x6E6F74653A247B7469746C657D,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (3271047178344624,0x6B6579,0x6D61696C3A247B616464726573733A6C6F7765727D,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (3380397947249842,0x6B6579,0x706F73743A247B69647D,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (3953739492781350,0x707265666978,0x6F726465723A,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (4036955913945598,0x707265666978,0x706169723A,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (4486984913317150,0x6B6579,0x757365723A247B69647D,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (4760776258602507,0x6B6579,0xC3A9277320253F3B5C24203A78247B22546865204964223A757569647D,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (4990408893839648,0x6B6579,0x706F73743A247B736974657D2F247B69647D2E68746D6C,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (5145257801917871,0x6B6579,0x6F726465723A247B69647D,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (5543348225576188,0x707265666978,0x6E6F74653A,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (5714013566010543,0x746167,0x237365636F6E642D616C6C,1);
INSERT INTO `scatterhoard_templates_cache` VALUES (6238292147396146,0x6B6579,0x706169723A247B69643A757569647D,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (6650325500352392,0x6B6579,0x66697273742D636F6E7374616E74,1);
INSERT INTO `scatterhoard_templates_cache` VALUES (6725874996526817,0x746167,0x23706F737473,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (7393867680348472,0x746167,0x2366697273742D7461673A247B69647D,1);
INSERT INTO `scatterhoard_templates_cache` VALUES (7408685492348571,0x6B6579,0x706F73743A247B736974652C736C75677D,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (7521724184948663,0x6B6579,0x66697273743A247B69647D,1);
INSERT INTO `scatterhoard_templates_cache` VALUES (7530541668053729,0x6B6579,0x74686972642D636F6E7374616E74,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (8123452737308800,0x746167,0x236F6464,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (8164314154551244,0x746167,0x237365636F6E642D7461673A247B69647D,1);
INSERT INTO `scatterhoard_templates_cache` VALUES (8290465252513540,0x707265666978,0x7365636F6E643A,1);
INSERT INTO `scatterhoard_templates_cache` VALUES (8305811427317587,0x6B6579,0x7365636F6E643A247B69647D,1);
INSERT INTO `scatterhoard_templates_cache` VALUES (8783181805364029,0x6B6579,0x6C6F673A247B69647D,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (8936903119094764,0x6B6579,0x66726F6E74,0);
INSERT INTO `scatterhoard_templates_cache` VALUES (9006019185269759,0x707265666978,0x706F73743A,0);
/*!40000 ALTER TABLE `scatterhoard_templates_cache` ENABLE KEYS */;
UNLOCK TABLES;
DROP TABLE IF EXISTS `scatterhoard_templates_printed-2`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `scatterhoard_templates_printed-2` (
  `id` bigint(20) NOT NULL,
  `kind` blob NOT NULL,
  `pattern` blob NOT NULL,
  `is_retired` bigint(20) NOT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `scatterhoard_templates_printed-2` WRITE;
/*!40000 ALTER TABLE `scatterhoard_templates_printed-2` DISABLE KEYS */;
INSERT INTO `scatterhoard_templates_printed-2` VALUES (2807233776079699,0x6B6579,0x6974656D3A247B69647D,0);
INSERT INTO `scatterhoard_templates_printed-2` VALUES (4811071935298537,0x707265666978,0x6974656D3A,0);
/*!40000 ALTER TABLE `scatterhoard_templates_printed-2` ENABLE KEYS */;
UNLOCK TABLES;
DROP TABLE IF EXISTS `users`;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `users` (
  `id` int(11) NOT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
/*!40101 SET character_set_client = @saved_cs_client */;

LOCK TABLES `users` WRITE;
/*!40000 ALTER TABLE `users` DISABLE KEYS */;
INSERT INTO `users` VALUES (2);
INSERT INTO `users` VALUES (3);
/*!40000 ALTER TABLE `users` ENABLE KEYS */;
UNLOCK TABLES;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_b0d19ecc` AFTER INSERT ON `users` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(744954341729862, 'user:');
  END;
  IF CONCAT('user:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(4486984913317150, CONCAT('user:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_cb99a8a9` AFTER UPDATE ON `users` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(3953739492781350, 'order:');
  END;
  IF NOT (CAST(OLD.`id` AS BINARY) <=> CAST(NEW.`id` AS BINARY)) THEN
    CALL `scatterhoard_append_cache`(3953739492781350, 'order:');
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_5b232a85` AFTER UPDATE ON `users` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(744954341729862, 'user:');
  END;
  IF CONCAT('user:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(4486984913317150, CONCAT('user:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)));
  END IF;
  IF CONCAT('user:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) IS NOT NULL AND NOT (CONCAT('user:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)) <=> CONCAT('user:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY))) THEN
    CALL `scatterhoard_append_cache`(4486984913317150, CONCAT('user:', CAST(CONVERT(NEW.`id` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_d370460a` BEFORE DELETE ON `users` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(3953739492781350, 'order:');
  END;
  BEGIN
  DECLARE scatterhoard_count BIGINT;
  DECLARE EXIT HANDLER FOR 1442 BEGIN END;
  SELECT COUNT(*) INTO scatterhoard_count FROM `orders` AS r WHERE r.`buyer` = OLD.`id` FOR UPDATE;
  END;
  BEGIN
  DECLARE scatterhoard_name0 LONGBLOB;
  DECLARE children CURSOR FOR SELECT CONCAT('order:', CAST(CONVERT(r.`id` USING utf8mb4) AS BINARY)) FROM `orders` AS r WHERE r.`buyer` = OLD.`id` LIMIT 18446744073709551615 LOCK IN SHARE MODE;
  DECLARE EXIT HANDLER FOR NOT FOUND BEGIN END;
  OPEN children;
  LOOP
  FETCH children INTO scatterhoard_name0;
  IF scatterhoard_name0 IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(5145257801917871, scatterhoard_name0);
  END IF;
  END LOOP;
  END;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `scatterhoard_outbox_cache_95d7806d` AFTER DELETE ON `users` FOR EACH ROW BEGIN
  DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
    DECLARE EXIT HANDLER FOR 1054, 1142, 1143, 1370, 1146, 1305, 1104, 1300, 1977, 3854 BEGIN
      DECLARE EXIT HANDLER FOR 1146 BEGIN END;
      INSERT INTO `scatterhoard_skipped_cache` () VALUES ();
    END;
    CALL `scatterhoard_append_cache`(744954341729862, 'user:');
  END;
  IF CONCAT('user:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)) IS NOT NULL THEN
    CALL `scatterhoard_append_cache`(4486984913317150, CONCAT('user:', CAST(CONVERT(OLD.`id` USING utf8mb4) AS BINARY)));
  END IF;
END 
*/;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
/*!50003 DROP PROCEDURE IF EXISTS `scatterhoard_append_cache` */;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
DELIMITER ;;
CREATE DEFINER=`root`@`localhost` PROCEDURE `scatterhoard_append_cache`(new_template BIGINT, new_name LONGBLOB)
    MODIFIES SQL DATA
    SQL SECURITY INVOKER
BEGIN
  SET STATEMENT unique_checks = 1 FOR INSERT INTO `scatterhoard_outbox_cache` (template, name) VALUES (new_template, new_name);
END
;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'STRICT_TRANS_TABLES,ERROR_FOR_DIVISION_BY_ZERO,NO_AUTO_CREATE_USER,NO_ENGINE_SUBSTITUTION' */ ;
/*!50003 DROP PROCEDURE IF EXISTS `scatterhoard_append_printed-2` */;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
DELIMITER ;;
CREATE DEFINER=`root`@`localhost` PROCEDURE `scatterhoard_append_printed-2`(new_template BIGINT, new_name LONGBLOB)
    MODIFIES SQL DATA
    SQL SECURITY INVOKER
BEGIN
      SET STATEMENT unique_checks = 1 FOR INSERT INTO `scatterhoard_outbox_printed-2` (template, name) VALUES (new_template, new_name);
    END
;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION' */ ;
/*!50003 DROP PROCEDURE IF EXISTS `scatterhoard_inspect_cache` */;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
DELIMITER ;;
CREATE DEFINER=`root`@`localhost` PROCEDURE `scatterhoard_inspect_cache`(wanted VARCHAR(64) CHARACTER SET utf8mb3 COLLATE utf8mb3_bin)
    READS SQL DATA
BEGIN
  DECLARE place VARCHAR(200) CHARACTER SET utf8mb3 COLLATE utf8mb3_bin DEFAULT CONCAT(REGEXP_REPLACE(DATABASE(), '[^0-9A-Z_a-z]', '%'), '/', REGEXP_REPLACE(wanted, '[^0-9A-Z_a-z]', '%'));
  DECLARE ids TEXT CHARACTER SET ascii;
  DECLARE CONTINUE HANDLER FOR 1146, 1227 BEGIN END;
  SELECT 'table', TABLE_TYPE, ENGINE FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = wanted;
  SELECT 'column', COLUMN_NAME, COLUMN_TYPE, COLUMN_DEFAULT, GENERATION_EXPRESSION
    FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = wanted ORDER BY ORDINAL_POSITION;
  SELECT 'reference', CONSTRAINT_NAME, REFERENCED_TABLE_NAME, DELETE_RULE, UPDATE_RULE,
    NULLIF(UNIQUE_CONSTRAINT_SCHEMA, DATABASE()) FROM information_schema.REFERENTIAL_CONSTRAINTS
    WHERE CONSTRAINT_SCHEMA = DATABASE() AND TABLE_NAME = wanted ORDER BY CONSTRAINT_NAME;
  SELECT 'link', CONSTRAINT_NAME, COLUMN_NAME, REFERENCED_COLUMN_NAME FROM information_schema.KEY_COLUMN_USAGE
    WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = wanted AND REFERENCED_TABLE_NAME IS NOT NULL ORDER BY ORDINAL_POSITION;
  SELECT 'trigger', TRIGGER_NAME, EVENT_OBJECT_TABLE, CONCAT(ACTION_TIMING, ' ', EVENT_MANIPULATION), ACTION_STATEMENT,
    CAST(UNIX_TIMESTAMP(CREATED) AS CHAR), `DEFINER` FROM information_schema.TRIGGERS
    WHERE EVENT_OBJECT_SCHEMA = DATABASE() AND INSTR(ACTION_STATEMENT, 'CALL `scatterhoard_append_cache`') > 0 AND EVENT_OBJECT_TABLE = wanted;
  SELECT CONCAT(COUNT(*), ' ', SUM(TABLE_ID)) INTO ids FROM information_schema.INNODB_SYS_TABLES
    WHERE LOWER(NAME) LIKE LOWER(place) OR LOWER(NAME) LIKE CONCAT(LOWER(place), '#p#%');
  SELECT 'ids', ids;
  SELECT 'append' FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = DATABASE() AND ROUTINE_NAME = 'scatterhoard_append_cache';
  SELECT 'skips', (SELECT count(*) FROM `scatterhoard_skipped_cache` WHERE id = -1), MAX(id) FROM `scatterhoard_skipped_cache`;
END
;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!50003 SET @saved_sql_mode       = @@sql_mode */ ;
/*!50003 SET sql_mode              = 'STRICT_TRANS_TABLES,ERROR_FOR_DIVISION_BY_ZERO,NO_AUTO_CREATE_USER,NO_ENGINE_SUBSTITUTION' */ ;
/*!50003 DROP PROCEDURE IF EXISTS `scatterhoard_inspect_printed-2` */;
/*!50003 SET @saved_cs_client      = @@character_set_client */ ;
/*!50003 SET @saved_cs_results     = @@character_set_results */ ;
/*!50003 SET @saved_col_connection = @@collation_connection */ ;
/*!50003 SET character_set_client  = utf8mb4 */ ;
/*!50003 SET character_set_results = utf8mb4 */ ;
/*!50003 SET collation_connection  = utf8mb4_general_ci */ ;
DELIMITER ;;
CREATE DEFINER=`root`@`localhost` PROCEDURE `scatterhoard_inspect_printed-2`(wanted VARCHAR(64) CHARACTER SET utf8mb3 COLLATE utf8mb3_bin)
    READS SQL DATA
BEGIN
      DECLARE place VARCHAR(200) CHARACTER SET utf8mb3 COLLATE utf8mb3_bin DEFAULT CONCAT(REGEXP_REPLACE(DATABASE(), '[^0-9A-Z_a-z]', '%'), '/', REGEXP_REPLACE(wanted, '[^0-9A-Z_a-z]', '%'));
      DECLARE ids TEXT CHARACTER SET ascii;
      DECLARE CONTINUE HANDLER FOR 1146, 1227 BEGIN END;
      SELECT 'table', TABLE_TYPE, ENGINE FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = wanted;
      SELECT 'column', COLUMN_NAME, COLUMN_TYPE, COLUMN_DEFAULT, GENERATION_EXPRESSION
        FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = wanted ORDER BY ORDINAL_POSITION;
      SELECT 'reference', CONSTRAINT_NAME, REFERENCED_TABLE_NAME, DELETE_RULE, UPDATE_RULE,
        NULLIF(UNIQUE_CONSTRAINT_SCHEMA, DATABASE()) FROM information_schema.REFERENTIAL_CONSTRAINTS
        WHERE CONSTRAINT_SCHEMA = DATABASE() AND TABLE_NAME = wanted ORDER BY CONSTRAINT_NAME;
      SELECT 'link', CONSTRAINT_NAME, COLUMN_NAME, REFERENCED_COLUMN_NAME FROM information_schema.KEY_COLUMN_USAGE
        WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = wanted AND REFERENCED_TABLE_NAME IS NOT NULL ORDER BY ORDINAL_POSITION;
      SELECT 'trigger', TRIGGER_NAME, EVENT_OBJECT_TABLE, CONCAT(ACTION_TIMING, ' ', EVENT_MANIPULATION), ACTION_STATEMENT,
        CAST(UNIX_TIMESTAMP(CREATED) AS CHAR), `DEFINER` FROM information_schema.TRIGGERS
        WHERE EVENT_OBJECT_SCHEMA = DATABASE() AND INSTR(ACTION_STATEMENT, 'CALL `scatterhoard_append_printed-2`') > 0 AND EVENT_OBJECT_TABLE = wanted;
      SELECT CONCAT(COUNT(*), ' ', SUM(TABLE_ID)) INTO ids FROM information_schema.INNODB_SYS_TABLES
        WHERE LOWER(NAME) LIKE LOWER(place) OR LOWER(NAME) LIKE CONCAT(LOWER(place), '#p#%');
      SELECT 'ids', ids;
      SELECT 'append' FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = DATABASE() AND ROUTINE_NAME = 'scatterhoard_append_printed-2';
      SELECT 'skips', (SELECT count(*) FROM `scatterhoard_skipped_printed-2` WHERE id = -1), MAX(id) FROM `scatterhoard_skipped_printed-2`;
    END
;;
DELIMITER ;
/*!50003 SET sql_mode              = @saved_sql_mode */ ;
/*!50003 SET character_set_client  = @saved_cs_client */ ;
/*!50003 SET character_set_results = @saved_cs_results */ ;
/*!50003 SET collation_connection  = @saved_col_connection */ ;
/*!40103 SET TIME_ZONE=@OLD_TIME_ZONE */;

/*!40101 SET SQL_MODE=@OLD_SQL_MODE */;
/*!40014 SET FOREIGN_KEY_CHECKS=@OLD_FOREIGN_KEY_CHECKS */;
/*!40014 SET UNIQUE_CHECKS=@OLD_UNIQUE_CHECKS */;
/*!40101 SET CHARACTER_SET_CLIENT=@OLD_CHARACTER_SET_CLIENT */;
/*!40101 SET CHARACTER_SET_RESULTS=@OLD_CHARACTER_SET_RESULTS */;
/*!40101 SET COLLATION_CONNECTION=@OLD_COLLATION_CONNECTION */;
/*!40111 SET SQL_NOTES=@OLD_SQL_NOTES */;

