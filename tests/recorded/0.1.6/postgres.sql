CREATE SCHEMA scatterhoard_writes;
CREATE DOMAIN public.scatterhoard_migrations AS boolean;
CREATE TABLE public.events (
    id bigint NOT NULL,
    name text NOT NULL
);
CREATE TABLE public.posts (
    id bigint NOT NULL,
    likes bigint NOT NULL
);
CREATE TABLE scatterhoard_writes.scatterhoard_batches (
    bucket text NOT NULL,
    number bigint NOT NULL,
    token bigint NOT NULL
);
CREATE VIEW public.scatterhoard_batches AS
 SELECT scatterhoard_batches.bucket,
    scatterhoard_batches.number,
    scatterhoard_batches.token
   FROM scatterhoard_writes.scatterhoard_batches;
CREATE TABLE scatterhoard_writes.scatterhoard_replays (
    file text NOT NULL,
    "position" bigint NOT NULL
);
CREATE VIEW public.scatterhoard_replays AS
 SELECT scatterhoard_replays.file,
    scatterhoard_replays."position"
   FROM scatterhoard_writes.scatterhoard_replays;
INSERT INTO public.events VALUES (1, '"Zoë"
1');
INSERT INTO public.events VALUES (2, '"Zoë"
2');
INSERT INTO public.events VALUES (3, '"Zoë"
3');
INSERT INTO public.events VALUES (4, '"Zoë"
4');
INSERT INTO public.events VALUES (7, '"Zoë"
7');
INSERT INTO public.posts VALUES (1, 1);
INSERT INTO scatterhoard_writes.scatterhoard_batches VALUES ('likes:23', 3685417519417344, 3685417519417344);
INSERT INTO scatterhoard_writes.scatterhoard_replays VALUES ('events.20261222.log:2192945a6932954fc9bbda06118f3c97', 226);
INSERT INTO scatterhoard_writes.scatterhoard_replays VALUES ('events.20261223.log:32e97a7ee8cfed3417b72f46fb1faee5', 81);
ALTER TABLE ONLY public.posts
    ADD CONSTRAINT posts_pkey PRIMARY KEY (id);
ALTER TABLE ONLY scatterhoard_writes.scatterhoard_batches
    ADD CONSTRAINT scatterhoard_batches_pkey PRIMARY KEY (bucket);
ALTER TABLE ONLY scatterhoard_writes.scatterhoard_replays
    ADD CONSTRAINT scatterhoard_replays_pkey PRIMARY KEY (file);
GRANT USAGE ON SCHEMA scatterhoard_writes TO PUBLIC;
GRANT SELECT ON TABLE scatterhoard_writes.scatterhoard_batches TO PUBLIC;
GRANT SELECT ON TABLE public.scatterhoard_batches TO PUBLIC;
GRANT SELECT ON TABLE scatterhoard_writes.scatterhoard_replays TO PUBLIC;
GRANT SELECT ON TABLE public.scatterhoard_replays TO PUBLIC;
