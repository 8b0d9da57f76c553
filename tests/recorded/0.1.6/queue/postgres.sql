CREATE SCHEMA scatterhoard_writes;
CREATE DOMAIN public.scatterhoard_migrations AS boolean;
CREATE TABLE public.posts (
    id bigint NOT NULL,
    likes bigint DEFAULT 0 NOT NULL,
    title text,
    tags jsonb,
    votes jsonb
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
INSERT INTO public.posts VALUES (3, 0, NULL, NULL, NULL);
INSERT INTO public.posts VALUES (6, 0, NULL, NULL, NULL);
INSERT INTO public.posts VALUES (4, 5, NULL, '["old"]', '{"old": 1}');
INSERT INTO public.posts VALUES (7, 1, NULL, NULL, NULL);
INSERT INTO public.posts VALUES (1, 11, NULL, NULL, NULL);
INSERT INTO scatterhoard_writes.scatterhoard_batches VALUES ('default:10', 3685420074012673, 3685420074012673);
INSERT INTO scatterhoard_writes.scatterhoard_batches VALUES ('default:22', 3685420074366976, 3685420074366976);
INSERT INTO scatterhoard_writes.scatterhoard_batches VALUES ('default:23', 3685420076333057, 3685420073902081);
INSERT INTO scatterhoard_writes.scatterhoard_batches VALUES ('default:3', 3685420074270720, 3685420077355008);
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
