-- pg_dump of PostgreSQL 15, without comments and settings.
CREATE TABLE public.events (
    id bigint NOT NULL,
    name text NOT NULL
);
CREATE TABLE public.posts (
    id bigint NOT NULL,
    likes bigint NOT NULL
);
CREATE TABLE public.scatterhoard_batches (
    bucket text NOT NULL,
    number bigint NOT NULL,
    token bigint NOT NULL
);
CREATE TABLE public.scatterhoard_migrations (
    version bigint NOT NULL,
    description text NOT NULL,
    installed_on timestamp with time zone DEFAULT now() NOT NULL,
    success boolean NOT NULL,
    checksum bytea NOT NULL,
    execution_time bigint NOT NULL
);
CREATE TABLE public.scatterhoard_replays (
    file text NOT NULL,
    "position" bigint NOT NULL
);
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
INSERT INTO public.scatterhoard_batches VALUES ('likes:1', 10, 7);
INSERT INTO public.scatterhoard_migrations VALUES (1, 'receipts of batches', '2026-12-26 17:26:12.465116+00', true, '\x17285c085a6b376de11d47ba71bbcd69e467e85e61712ba0f9dfa527c5a9c8aa65408d666d5d4c311b3a719c65f8507c', 6201824);
INSERT INTO public.scatterhoard_migrations VALUES (2, 'positions of replays', '2026-12-26 17:26:12.468061+00', true, '\xc831f083eaa803d307cd69bb5d51a787b482cb97450bf4f2acfb595719b1272e87db259b897bdd416161b2ebf56e7497', 3382184);
INSERT INTO public.scatterhoard_replays VALUES ('events.20261222.log:2192945a6932954fc9bbda06118f3c97', 226);
INSERT INTO public.scatterhoard_replays VALUES ('events.20261223.log:32e97a7ee8cfed3417b72f46fb1faee5', 81);
ALTER TABLE ONLY public.posts
    ADD CONSTRAINT posts_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.scatterhoard_batches
    ADD CONSTRAINT scatterhoard_batches_pkey PRIMARY KEY (bucket);
ALTER TABLE ONLY public.scatterhoard_migrations
    ADD CONSTRAINT scatterhoard_migrations_pkey PRIMARY KEY (version);
ALTER TABLE ONLY public.scatterhoard_replays
    ADD CONSTRAINT scatterhoard_replays_pkey PRIMARY KEY (file);
