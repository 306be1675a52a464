// Random changes to a keyspace, and a picture of all that it holds.
#pragma once

#include <gtest/gtest.h>

#include <cstring>
#include <string>

#include "base/random.h"
#include "keyspace/json/patch.h"
#include "keyspace/json/value.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/json_value.h"
#include "keyspace/types/list_value.h"
#include "keyspace/types/set_value.h"
#include "keyspace/types/stream_value.h"
#include "keyspace/types/string_value.h"
#include "keyspace/types/zset_value.h"

namespace kiwi::keyspace {

inline StripeSet AllStripes() {
  StripeSet all;
  all.AddAll();
  return all;
}

// Everything that a checkpoint must preserve, in the order of iteration, so that equal pictures
// mean equal orders, too.
inline std::string Picture(Keyspace& keyspace) {
  std::string picture;
  for (int index = 0; index < keyspace.databases(); ++index) {
    const Db db(keyspace, index, {.now_ms = 0});
    picture += "db " + std::to_string(index) + " size " + std::to_string(db.size()) + " expiring " +
               std::to_string(db.expiring_size()) + " hashes " +
               std::to_string(db.expiring_hashes()) + "\n";
    db.ForEach([&](const Object& object) {
      picture.append(object.key()).append(" ").append(object.encoding_name());
      picture += " expires " + std::to_string(object.expire_at_ms()) + ":";
      if (object.type() == Type::kHash) {
        WalkElements(object).for_each([&](const Element& field) {
          picture.append(" ").append(field.text).append("=").append(field.value);
          if (field.expire_at_ms != kNoExpiry) picture += "@" + std::to_string(field.expire_at_ms);
        });
      } else if (object.type() == Type::kSet) {
        SetReader(object).ForEach(
            [&](std::string_view member) { picture.append(" ").append(member); });
      } else if (object.type() == Type::kList) {
        const ListReader list(object);
        list.ForEach(0, list.size(), /*reverse=*/false,
                     [&](std::string_view element) { picture.append(" ").append(element); });
      } else if (object.type() == Type::kZset) {
        const ZsetReader set(object);
        set.ForEach(0, set.size(), /*reverse=*/false, [&](const ScoredMember& item) {
          picture.append(" ").append(item.member).append("=").append(std::to_string(item.score));
        });
        for (size_t i = 0; set.tree() != nullptr && i < set.size(); ++i)
          picture.append(" ").append(set.tree()->AtPosition(i).member);
      } else if (object.type() == Type::kStream) {
        std::string saved;
        StringSink sink(&saved);
        StreamOf(object).Save(sink);
        picture += std::to_string(saved.size()) + " " + std::to_string(Hash64(saved, 0));
      } else {
        StringScratch scratch;
        const std::string_view bytes =
            object.type() == Type::kJson ? JsonOf(object).packed() : StringBytes(object, scratch);
        picture += std::to_string(bytes.size()) + " " + std::to_string(Hash64(bytes, 0));
      }
      picture += "\n";
    });
  }
  return picture;
}

class Workload {
 public:
  explicit Workload(uint64_t seed) : random_(seed) {}

  // Takes its own locks.
  void Step(Keyspace& keyspace) {
    ++log_index_;
    StripeSet stripes;
    const std::string key = Key();
    const std::string other = Key();
    const bool whole = random_.OneIn(300);
    stripes.AddKey(key);
    stripes.AddKey(other);
    if (whole) stripes.AddAll();
    const StripeLock lock(keyspace, stripes, LockMode::kExclusive);
    Db db(keyspace, static_cast<int>(random_.Below(2)), {.now_ms = 1, .log_index = log_index_});
    Db other_db(keyspace, static_cast<int>(random_.Below(2)),
                {.now_ms = 1, .log_index = log_index_});
    if (whole) {
      if (random_.OneIn(3)) {
        db.Clear();
      } else {
        keyspace.SwapDatabases(0, 1, db.access());
      }
      return;
    }
    switch (random_.Below(22)) {
      case 0:
        db.Delete(key);
        break;
      case 1:
        db.Rename(key, other_db, other);
        break;
      case 2:
        db.Copy(key, other_db, other);
        break;
      case 3:
        db.SetExpiry(key, 1000 + static_cast<int64_t>(random_.Below(100000)));
        break;
      case 4:
        db.ClearExpiry(key);
        break;
      case 5:
      case 6:
      case 7:
        ChangeString(db, key);
        break;
      case 8:
      case 9:
        ChangeSet(db, key);
        break;
      case 10:
      case 11:
        ChangeZset(db, key);
        break;
      case 12:
      case 13:
        ChangeList(db, key);
        break;
      case 14:
      case 15:
        ChangeStream(db, key);
        break;
      case 16:
      case 17:
        ChangeJson(db, key);
        break;
      default:
        ChangeHash(db, key);
        break;
    }
  }
  void Steps(Keyspace& keyspace, int n) {
    for (int i = 0; i < n; ++i) Step(keyspace);
  }
  uint64_t log_index() const { return log_index_; }
  Random& random() { return random_; }

 private:
  // Some keys share a slot, so that its table becomes deep.
  std::string Key() {
    const uint64_t n = random_.Below(600);
    return (n < 300 ? "{one}" : "k") + std::to_string(n);
  }
  void ChangeString(Db& db, const std::string& key) {
    const Object* object = db.FindNoTouch(key);
    const bool string = object != nullptr && object->type() == Type::kString;
    const std::string bytes(random_.Below(random_.OneIn(4) ? 300'000 : 200), Letter());
    if (string && random_.OneIn(3)) {
      StringAppend(db, key, bytes);
    } else if (string && random_.OneIn(3)) {
      StringSetRange(db, key, random_.Below(1000), bytes);
    } else if (string && random_.OneIn(2)) {
      const size_t size = random_.Below(100);
      std::memset(StringOpen(db, key, random_.Below(300'000), size), Letter(), size);
    } else {
      StringSet(db, key, bytes, random_.OneIn(3) ? 5000 : kNoExpiry);
    }
  }
  void ChangeHash(Db& db, const std::string& key) {
    const Object* object = db.FindNoTouch(key);
    if (object != nullptr && object->type() != Type::kHash) return;
    HashWriter writer(db, key);
    const bool shrink = random_.OneIn(3);
    const bool expiring = log_index_ % 8 == 0;
    const auto n = static_cast<int>(random_.Below(random_.OneIn(5) ? 600 : 5));
    for (int i = 0; i < n; ++i) {
      const std::string field = "f" + std::to_string(random_.Below(1000));
      if (shrink) {
        writer.Delete(field);
      } else {
        writer.Set(field, std::string(random_.Below(30), Letter()),
                   expiring ? 2000 + i % 7 : kNoExpiry);
      }
    }
  }
  // Adds mostly integers, and occasionally another member.
  void ChangeSet(Db& db, const std::string& key) {
    const Object* object = db.FindNoTouch(key);
    if (object != nullptr && object->type() != Type::kSet) return;
    SetWriter writer(db, key);
    const bool shrink = random_.OneIn(3);
    const auto n = static_cast<int>(random_.Below(random_.OneIn(5) ? 600 : 5));
    for (int i = 0; i < n; ++i) {
      const std::string number = std::to_string(random_.Below(1000) * random_.Below(200));
      if (shrink) {
        writer.Remove(number);
      } else {
        writer.Add(random_.OneIn(2000) ? "m" + number : number);
      }
    }
  }
  void ChangeZset(Db& db, const std::string& key) {
    const Object* object = db.FindNoTouch(key);
    if (object != nullptr && object->type() != Type::kZset) return;
    ZsetWriter writer(db, key);
    const bool shrink = random_.OneIn(3);
    const auto n = static_cast<int>(random_.Below(random_.OneIn(5) ? 600 : 5));
    for (int i = 0; i < n; ++i) {
      const std::string member = "m" + std::to_string(random_.Below(1000));
      if (shrink) {
        writer.Remove(member);
      } else {
        writer.Set(member, static_cast<double>(random_.Below(100)) / 4);
      }
    }
    if (writer.size() > 10 && random_.OneIn(4)) writer.RemoveRange(3, 3 + writer.size() / 2);
  }
  void ChangeList(Db& db, const std::string& key) {
    const Object* object = db.FindNoTouch(key);
    if (object != nullptr && object->type() != Type::kList) return;
    ListWriter writer(db, key);
    const bool shrink = random_.OneIn(3);
    const auto n = static_cast<int>(random_.Below(random_.OneIn(5) ? 600 : 5));
    for (int i = 0; i < n; ++i) {
      const size_t size = writer.size();
      const size_t position = random_.OneIn(2) ? size : random_.Below(size + 1);
      if (shrink && size > 0 && random_.OneIn(3)) {
        PopFrom(writer, db, key);
      } else if (shrink && position < size) {
        writer.Erase(position, position + 1);
      } else if (position < size && random_.OneIn(4)) {
        writer.Replace(position, std::to_string(random_.Below(100000)));
      } else {
        writer.Insert(position,
                      std::string(random_.Below(random_.OneIn(90) ? 9000 : 30), Letter()));
      }
    }
    if (writer.size() > 10 && random_.OneIn(4)) writer.Erase(3, 3 + writer.size() / 2);
    if (random_.OneIn(4))
      writer.EraseEqual(std::string(random_.Below(4), Letter()), 9, random_.OneIn(2));
  }
  void PopFrom(ListWriter& writer, Db& db, const std::string& key) {
    const bool last = random_.OneIn(2);
    const ListReader reader(*db.FindNoTouch(key));
    StringScratch scratch;
    const std::string expected(reader.At(last ? reader.size() - 1 : 0, scratch));
    std::string popped = "nothing";
    writer.Pop(last, [&](std::string_view element) { popped = element; });
    EXPECT_EQ(popped, expected);
  }
  void ChangeStream(Db& db, const std::string& key) {
    const Object* object = db.FindNoTouch(key);
    if (object != nullptr && object->type() != Type::kStream) return;
    StreamWriter stream(db, key);
    for (uint64_t n = random_.Below(random_.OneIn(5) ? 600 : 5); n > 0; --n) {
      const std::string value(random_.Below(30), Letter());
      const std::string_view fields[] = {"field", value};
      StreamId id = stream->last_id;
      id.Increment();
      stream->Add(id, fields, stream.options());
    }
    stream->AddGroup(StreamGroup("group"));
    stream->ChangeGroup("group", [&](StreamGroup& group) {
      StreamConsumer& consumer = group.SeeConsumer(std::string(1, Letter()), 1);
      stream->ForEach({.from = group.last_id, .limit = 100}, [&](const StreamEntry& entry) {
        stream->NoteRead(group, entry.id);
        group.Assign(entry.id, consumer, 0).deliveries = 1;
      });
      for (int i = 0; i < 20 && !group.pending().empty(); ++i) {
        group.RemovePending(group.pending().front().id);
      }
    });
    if (random_.OneIn(3)) stream->Remove(stream->last_entry());
    if (random_.OneIn(4)) {
      stream.Trim({.by = StreamTrim::By::kLength,
                   .length = random_.Below(stream->size() + 1),
                   .approximate = random_.OneIn(2)});
    }
  }
  // The document is an array of strings, which change at its start or at its end.
  void ChangeJson(Db& db, const std::string& key) {
    std::string packed;
    const Object* object = db.FindNoTouch(key);
    if (object == nullptr) {
      json::Builder builder(&packed);
      builder.Close(builder.Open(json::Kind::kArray));
      JsonSet(db, key, packed);
    } else if (object->type() != Type::kJson) {
      return;
    }
    const json::Value root = JsonOf(*db.FindNoTouch(key));
    packed.clear();
    json::Builder(&packed).String(
        std::string(random_.Below(random_.OneIn(4) ? 200'000 : 60), Letter()));
    json::Meter meter(INT64_MAX, INT64_MAX);
    json::Patch patch({root}, meter);
    const char* const first = root.payload().data();
    if (first != root.end() && random_.OneIn(2))
      patch.ReplaceInside({root}, first, json::Value(first).end(),
                          {random_.OneIn(2) ? std::string_view(packed) : ""});
    if (random_.OneIn(2)) patch.ReplaceInside({root}, root.end(), root.end(), {packed});
    ASSERT_TRUE(patch.Plan().ok());
    JsonApply(db, key, patch);
  }
  char Letter() { return static_cast<char>('a' + random_.Below(26)); }

  Random random_;
  uint64_t log_index_ = 0;
};

}  // namespace kiwi::keyspace
