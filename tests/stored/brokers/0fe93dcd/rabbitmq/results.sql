SELECT pg_catalog.set_config('search_path', '', false);
CREATE TABLE public.celeriac_chord (
    id text NOT NULL,
    size bigint,
    counted bigint DEFAULT 0 NOT NULL,
    counter bigint,
    members text,
    claimant text,
    claimed_until timestamp with time zone,
    done boolean DEFAULT false NOT NULL,
    expires timestamp with time zone NOT NULL
);
CREATE TABLE public.celeriac_chord_part (
    chord text NOT NULL,
    "position" bigint NOT NULL,
    id text NOT NULL,
    meta bytea
);
CREATE TABLE public.celery_taskmeta (
    id integer NOT NULL,
    task_id character varying(155),
    status character varying(50),
    result bytea,
    date_done timestamp without time zone,
    traceback text,
    name character varying(155),
    args bytea,
    kwargs bytea,
    worker character varying(155),
    retries integer,
    queue character varying(155)
);
CREATE TABLE public.celery_tasksetmeta (
    id integer NOT NULL,
    taskset_id character varying(155),
    result bytea,
    date_done timestamp without time zone
);
CREATE SEQUENCE public.task_id_sequence
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE SEQUENCE public.taskset_id_sequence
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
INSERT INTO public.celeriac_chord VALUES ('ab9f33fe-2a7d-45c4-808b-d36c628b4c6b', NULL, 1, NULL, NULL, NULL, NULL, false, '2126-12-12 13:42:59.335407+00');
INSERT INTO public.celeriac_chord_part VALUES ('ab9f33fe-2a7d-45c4-808b-d36c628b4c6b', 0, 'early-part', '\x7b22737461747573223a2253554343455353222c22726573756c74223a332c2274726163656261636b223a6e756c6c2c226368696c6472656e223a5b5d2c22646174655f646f6e65223a6e756c6c2c227461736b5f6964223a226561726c792d70617274227d');
INSERT INTO public.celery_taskmeta VALUES (1, '98030b41-64cb-4b6d-9484-36fb813e8590', 'SUCCESS', '\x80044e2e', '2027-01-05 13:42:58.495477', NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO public.celery_taskmeta VALUES (2, 'early-part', 'SUCCESS', '\x80044a030000002e', '2027-01-05 13:42:59.287443', NULL, NULL, NULL, NULL, NULL, NULL, NULL);
SELECT pg_catalog.setval('public.task_id_sequence', 2, true);
SELECT pg_catalog.setval('public.taskset_id_sequence', 1, false);
ALTER TABLE ONLY public.celeriac_chord_part
    ADD CONSTRAINT celeriac_chord_part_pkey PRIMARY KEY (chord, "position", id);
ALTER TABLE ONLY public.celeriac_chord
    ADD CONSTRAINT celeriac_chord_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.celery_taskmeta
    ADD CONSTRAINT celery_taskmeta_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.celery_taskmeta
    ADD CONSTRAINT celery_taskmeta_task_id_key UNIQUE (task_id);
ALTER TABLE ONLY public.celery_tasksetmeta
    ADD CONSTRAINT celery_tasksetmeta_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.celery_tasksetmeta
    ADD CONSTRAINT celery_tasksetmeta_taskset_id_key UNIQUE (taskset_id);
CREATE INDEX celeriac_chord_expires ON public.celeriac_chord USING btree (expires);
ALTER TABLE ONLY public.celeriac_chord_part
    ADD CONSTRAINT celeriac_chord_part_chord_fkey FOREIGN KEY (chord) REFERENCES public.celeriac_chord(id) ON DELETE CASCADE;
