"""Each search method of redis-py works or is refused by name, and RedisVL's aggregations work. Usage: PORT PROTOCOL"""
import sys

import numpy
import redis
from redis.commands.search import reducers
from redis.commands.search.aggregation import AggregateRequest, Desc
from redis.commands.search.field import NumericField, TagField, TextField
from redis.commands.search.index_definition import IndexDefinition
from redis.commands.search.query import NumericFilter, Query
from redis.commands.search.suggestion import Suggestion
from redisvl.extensions.router import Route, SemanticRouter
from redisvl.index import SearchIndex
from redisvl.query import AggregateHybridQuery, HybridQuery, MultiVectorQuery, Vector, VectorQuery
from redisvl.query.filter import Tag
from redisvl.utils.vectorize import CustomVectorizer

from redis_vl import embed


def check_redis_py(client, resp3):
    ft = client.ft("shop")
    ft.create_index([TextField("name"), NumericField("price")], definition=IndexDefinition(prefix=["item:"]))
    ft.alter_schema_add([TagField("kind")])
    for n, kind in enumerate(("tea", "tea", "cup")):
        client.hset(f"item:{n}", mapping={"name": f"green {kind}", "price": n + 1, "kind": kind})
    found = ft.search(Query("green tea").add_filter(NumericFilter("price", 2, 9)).slop(0).in_order().highlight())
    assert (found["total_results"] if resp3 else found.total) == 1
    request = AggregateRequest("*").group_by("@kind", reducers.sum("@price").alias("sum"), reducers.count().alias("n"))
    request.sort_by(Desc("@n")).cursor(count=1, max_idle=5.0)
    if resp3:
        page, cursor = ft.aggregate(request)
        rows = page["results"] + client.execute_command("FT.CURSOR", "READ", "shop", cursor)[0]["results"]
        assert [row["extra_attributes"]["kind"] for row in rows] == ["tea", "cup"]
    else:
        first = ft.aggregate(request)
        assert [row[1] for row in first.rows + ft.aggregate(first.cursor).rows] == ["tea", "cup"]
    assert set(ft.tagvals("kind")) == {"tea", "cup"} and "tea" in ft.explain("tea") and ft.info()["num_docs"] == 3
    assert ft.config_get("DEFAULT_DIALECT") == {"DEFAULT_DIALECT": "1"}
    assert ft.aliasadd("a") == ft.aliasupdate("a") == ft.aliasdel("a") == "OK"
    for name, call in {
            "FT.PROFILE": lambda: ft.profile(Query("*")), "FT.SPELLCHECK": lambda: ft.spellcheck("tee"),
            "FT.DICTADD": lambda: ft.dict_add("d", "x"), "FT.DICTDEL": lambda: ft.dict_del("d", "x"),
            "FT.DICTDUMP": lambda: ft.dict_dump("d"), "FT.CONFIG": lambda: ft.config_set("TIMEOUT", 1),
            "FT.SUGADD": lambda: ft.sugadd("s", Suggestion("x")), "FT.SUGLEN": lambda: ft.suglen("s"),
            "FT.SUGDEL": lambda: ft.sugdel("s", "x"), "FT.SUGGET": lambda: ft.sugget("s", "x"),
            "FT.SYNUPDATE": lambda: ft.synupdate("g", True, "x"), "FT.SYNDUMP": ft.syndump,
            "FT.MGET": lambda: ft.get("item:0"), "SUMMARIZE": lambda: ft.search(Query("tea").summarize())}.items():
        try:
            raise AssertionError(f"{name} answers {call()}")
        except redis.ResponseError as error:
            assert name in str(error), error
    ft.dropindex(delete_documents=True)


def check_redisvl(client):
    routes = [Route(name=name, references=[f"{name} one", f"{name} two"], distance_threshold=0.1)
              for name in ("sports", "tech")]
    router = SemanticRouter("router", routes, CustomVectorizer(embed), redis_client=client)
    assert [router(text).name for text in ("tech two", "sports one", "weather")] == ["tech", "sports", None]
    for dtype in ("float32", "float64", "float16", "int8", "uint8"):
        def vector(text):
            return numpy.array([int(abs(x)) for x in embed(text)], dtype)
        attrs = {"dims": 32, "algorithm": "hnsw", "datatype": dtype, "distance_metric": "cosine"}
        index = SearchIndex.from_dict({"index": {"name": dtype, "prefix": dtype}, "fields": [
            {"name": "job", "type": "text"}, {"name": "user", "type": "tag"},
            *({"name": name, "type": "vector", "attrs": attrs} for name in "vw")]}, redis_client=client)
        index.create()
        index.load([{"job": job, "user": "ada", "v": vector(job).tobytes(), "w": vector(job * 2).tobytes()}
                    for job in ("pilot", "baker", "nurse")])
        v, w, fields = vector("baker").tobytes(), vector("bakerbaker").tobytes(), {"return_fields": ["job"]}
        hybrid = {"stopwords": None, "dtype": dtype, "filter_expression": Tag("user") == "ada", **fields}
        for query in (VectorQuery(v, "v", dtype=dtype, **fields),
                      AggregateHybridQuery("baker", "job", v, "v", **hybrid),
                      MultiVectorQuery([Vector(vector=v, field_name="v", dtype=dtype),
                                        Vector(vector=w, field_name="w", dtype=dtype)], **fields),
                      HybridQuery("baker", "job", v, "v", **hybrid),
                      HybridQuery("baker", "job", v, "v", combination_method="LINEAR", vector_search_method="KNN",
                                  yield_text_score_as="t", yield_vsim_score_as="s", yield_combined_score_as="c",
                                  **hybrid),
                      HybridQuery("baker", "job", v, "v", combination_method="RRF", vector_search_method="RANGE",
                                  range_radius=0.01, **hybrid)):
            assert index.query(query)[0]["job"] == "baker", (dtype, query)


if __name__ == "__main__":
    port, protocol = map(int, sys.argv[1:])
    check_redis_py(redis.Redis(port=port, protocol=protocol, decode_responses=True), protocol == 3)
    if protocol == 2:  # RedisVL cannot parse RESP3.
        check_redisvl(redis.Redis(port=port))
