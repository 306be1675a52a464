"""RedisVL: its indexes, its semantic cache and its message histories find each entry as soon as it was stored."""
import hashlib

import numpy
from redisvl.extensions.cache.llm import SemanticCache
from redisvl.extensions.message_history import MessageHistory, SemanticMessageHistory
from redisvl.index import SearchIndex
from redisvl.query import CountQuery, FilterQuery, TextQuery, VectorQuery, VectorRangeQuery
from redisvl.query.filter import Geo, GeoRadius, Num, Tag, Text
from redisvl.utils.vectorize import CustomVectorizer

import redis_py

FIELDS = [{"name": "user", "type": "tag"}, {"name": "note", "type": "tag", "attrs": {"index_missing": True}},
          {"name": "number", "type": "numeric", "attrs": {"sortable": True}}, {"name": "job", "type": "text"},
          {"name": "office", "type": "geo"},
          {"name": "embedding", "type": "vector",
           "attrs": {"dims": 32, "algorithm": "hnsw", "datatype": "float32", "distance_metric": "cosine"}}]


def embed(text):
    """Stands in for an embedding model: equal texts get equal vectors, and all others are far apart."""
    return [byte - 127.5 for byte in hashlib.sha256(text.encode()).digest()]


def queries(n):
    """Returns queries whose first result must be the record with the number n."""
    vector, only, fields = embed(f"record {n}"), Num("number") == n, {"return_fields": ["number"]}
    filters = [(Tag("user") == f"user-{n}@example.com") & Tag("note").is_missing(),
               only & (Tag("user") % "user*") & (Tag("user") != "nobody"),
               only & ((Text("job") == "senior engineer") | (Num("number") < 0)) & (Text("job") % "engine*"),
               only & (Geo("office") == GeoRadius(-122.4, 37.7, 20, "km"))]
    return [*(FilterQuery(each, **fields) for each in filters),
            FilterQuery(Num("number") <= n, **fields).sort_by("number", asc=False),
            VectorQuery(vector, "embedding", num_results=3, ef_runtime=50, **fields),
            VectorQuery(vector, "embedding", filter_expression=filters[0], hybrid_policy="BATCHES", **fields),
            VectorRangeQuery(vector, "embedding", distance_threshold=0.01, filter_expression=only, **fields),
            TextQuery("engineers or pilots", {"job": 2.0}, filter_expression=only, stopwords=None, **fields)]


class Application(redis_py.Writer):
    repeats = 5

    def __init__(self, mode, ports):
        super().__init__(mode, ports)
        if mode == "cluster":  # redis-py 7.1 finds no node for this command, and fails without sending it.
            self.master.command_flags["FT._LIST"] = self.master.DEFAULT_NODE
        self.indexes = []
        for storage in ("hash", "json"):
            schema = {"index": {"name": storage, "prefix": storage, "storage_type": storage}, "fields": FIELDS}
            created = SearchIndex.from_dict(schema, redis_client=self.master)
            created.create()
            self.indexes.append(SearchIndex.from_existing(storage, redis_client=self.master))
            self.expect("the schema", lambda: self.indexes[-1].schema.field_names, created.schema.field_names)
        shared = {"redis_client": self.master, "vectorizer": CustomVectorizer(embed), "distance_threshold": 0.01}
        for _ in range(2):  # The second time, each compares its schema with that of the existing index.
            self.cache = SemanticCache("cache", ttl=3600, filterable_fields=[{"name": "user", "type": "tag"}], **shared)
            self.relevant = SemanticMessageHistory("relevant", **shared)
        self.recent = MessageHistory("recent", redis_client=self.master)

    def expect(self, what, ask, wanted):
        if (found := self.persist(ask)) != wanted:
            self.faults.append(f"{what}: {found} instead of {wanted}")

    def step(self, n):
        for index in self.indexes:
            vector = embed(f"record {n}")
            record = {"user": f"user-{n}@example.com", "number": n, "job": "A senior engineer",
                      "office": "-122.41,37.77",
                      "embedding": vector if index.name == "json" else numpy.float32(vector).tobytes()}
            self.persist(lambda: index.load([record], id_field="number"))
            self.expect("the count", lambda: index.query(CountQuery(Num("number") >= 0)), n + 1)
        self.expect("a new prompt", lambda: self.cache.check(f"question {n}"), [])
        self.persist(lambda: self.cache.store(f"question {n}", f"answer {n}", filters={"user": "ada"}))
        for history in (self.recent, self.relevant):
            self.persist(lambda: history.add_message({"role": "user", "content": f"message {n}"}, f"session-{n % 3}"))
        self.expect("the latest message", lambda: self.recent.get_recent(
            1, as_text=True, session_tag=f"session-{n % 3}"), [f"message {n}"])
        self.acknowledged.append(n)
        self.check(n)

    def check(self, n):
        for index in self.indexes:
            for query in queries(n):
                self.expect(str(query), lambda: [hit["number"] for hit in index.query(query)[:1]], [str(n)])
        for user, wanted in (("ada", [f"answer {n}"]), ("bob", [])):
            self.expect(f"the cache of {user}", lambda: [
                hit["response"] for hit in self.cache.check(f"question {n}", filter_expression=Tag("user") == user)],
                wanted)
        self.expect("the relevant message", lambda: self.relevant.get_relevant(
            f"message {n}", as_text=True, top_k=1, session_tag=f"session-{n % 3}"), [f"message {n}"])

    def check_all(self):
        for n in self.acknowledged:
            self.check(n)
        self.expect("the cleared records", self.indexes[0].clear, len(self.acknowledged))
        self.indexes[1].delete()
        self.expect("the dropped index", lambda: (self.indexes[1].exists(), self.master.exists("json:0")), (False, 0))


if __name__ == "__main__":
    redis_py.main(Application)
