-- .dump of SQLite.
BEGIN TRANSACTION;
CREATE TABLE posts (id BIGINT PRIMARY KEY, likes BIGINT NOT NULL);
INSERT INTO posts VALUES(1,1);
CREATE TABLE events (id BIGINT NOT NULL, name TEXT NOT NULL);
INSERT INTO events VALUES(1,replace('"Zoë"\n1','\n',char(10)));
INSERT INTO events VALUES(2,replace('"Zoë"\n2','\n',char(10)));
INSERT INTO events VALUES(3,replace('"Zoë"\n3','\n',char(10)));
INSERT INTO events VALUES(4,replace('"Zoë"\n4','\n',char(10)));
INSERT INTO events VALUES(7,replace('"Zoë"\n7','\n',char(10)));
CREATE TABLE scatterhoard_migrations (
    version BIGINT PRIMARY KEY,
    description TEXT NOT NULL,
    installed_on TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP,
    success BOOLEAN NOT NULL,
    checksum BLOB NOT NULL,
    execution_time BIGINT NOT NULL
);
INSERT INTO scatterhoard_migrations VALUES(1,'receipts of batches','2026-12-26 17:26:12',1,X'17285c085a6b376de11d47ba71bbcd69e467e85e61712ba0f9dfa527c5a9c8aa65408d666d5d4c311b3a719c65f8507c',394520);
INSERT INTO scatterhoard_migrations VALUES(2,'positions of replays','2026-12-26 17:26:12',1,X'c831f083eaa803d307cd69bb5d51a787b482cb97450bf4f2acfb595719b1272e87db259b897bdd416161b2ebf56e7497',437731);
CREATE TABLE scatterhoard_batches (bucket TEXT PRIMARY KEY, number BIGINT NOT NULL, token BIGINT NOT NULL);
INSERT INTO scatterhoard_batches VALUES('likes:1',10,7);
CREATE TABLE scatterhoard_replays (file TEXT PRIMARY KEY, position BIGINT NOT NULL);
INSERT INTO scatterhoard_replays VALUES('events.20261222.log:2192945a6932954fc9bbda06118f3c97',226);
INSERT INTO scatterhoard_replays VALUES('events.20261223.log:32e97a7ee8cfed3417b72f46fb1faee5',81);
COMMIT;
