CREATE TABLE public.posts (
    id bigint NOT NULL,
    likes bigint DEFAULT 0 NOT NULL,
    title text,
    tags jsonb,
    votes jsonb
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
INSERT INTO public.posts VALUES (3, 0, NULL, NULL, NULL);
INSERT INTO public.posts VALUES (6, 0, NULL, NULL, NULL);
INSERT INTO public.posts VALUES (4, 5, NULL, '["old"]', '{"old": 1}');
INSERT INTO public.posts VALUES (7, 1, NULL, NULL, NULL);
INSERT INTO public.posts VALUES (1, 11, NULL, NULL, NULL);
INSERT INTO public.scatterhoard_batches VALUES ('default:10', 3684554064375808, 3684554064375808);
INSERT INTO public.scatterhoard_batches VALUES ('default:22', 3684554064379904, 3684554064379904);
INSERT INTO public.scatterhoard_batches VALUES ('default:23', 3684554066452480, 3684554066458624);
INSERT INTO public.scatterhoard_batches VALUES ('default:3', 3684554064799744, 3684554067650560);
INSERT INTO public.scatterhoard_migrations VALUES (1, 'receipts of batches', '2027-01-04 21:37:44.145068+00', true, '\x17285c085a6b376de11d47ba71bbcd69e467e85e61712ba0f9dfa527c5a9c8aa65408d666d5d4c311b3a719c65f8507c', -1);
INSERT INTO public.scatterhoard_migrations VALUES (2, 'positions of replays', '2027-01-04 21:37:44.179491+00', true, '\xc831f083eaa803d307cd69bb5d51a787b482cb97450bf4f2acfb595719b1272e87db259b897bdd416161b2ebf56e7497', -1);
ALTER TABLE ONLY public.posts
    ADD CONSTRAINT posts_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.scatterhoard_batches
    ADD CONSTRAINT scatterhoard_batches_pkey PRIMARY KEY (bucket);
ALTER TABLE ONLY public.scatterhoard_migrations
    ADD CONSTRAINT scatterhoard_migrations_pkey PRIMARY KEY (version);
ALTER TABLE ONLY public.scatterhoard_replays
    ADD CONSTRAINT scatterhoard_replays_pkey PRIMARY KEY (file);
