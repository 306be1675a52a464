// Compares the buffers with plain strings under random operations. The seed is printed.
#include "net/buffers.h"

#include <algorithm>
#include <cstring>
#include <memory>
#include <random>
#include <string>
#include <vector>

#include "unit/net/net_test_util.h"

namespace kiwi::net {
namespace {

TEST(InputBuffer, KeepsBytesAndViewsWhenMoved) {
  struct Taken {
    InputBlock block;
    std::string_view view;
    std::string copy;
  };
  for (unsigned seed = 1; seed <= 50; ++seed) {
    SCOPED_TRACE("seed " + std::to_string(seed));
    std::mt19937 random(seed);
    InputBlock slab = InputBlock::Allocate(32 << 10);
    size_t slab_used = 0;
    InputBuffer buffer;
    std::string model;
    std::vector<Taken> taken;
    for (int step = 0; step < 2000; ++step) {
      // Read into the slab or into a private block, as a connection would.
      const size_t n = random() % (random() % 10 == 0 ? 9000 : 100);
      if (model.size() <= kSlabCarryMax && random() % 4 != 0) {
        if (!slab.shared()) slab_used = 0;
        if (slab.capacity() - slab_used < model.size() + n) {
          slab = InputBlock::Allocate(slab.capacity());
          slab_used = 0;
        }
        buffer.MoveToSlab(slab, slab_used, slab_used + model.size() + n);
      } else {
        size_t room = 0;
        buffer.Reserve(n, &room);
        ASSERT_GE(room, n);
      }
      ASSERT_GE(buffer.room(), n);
      std::string bytes(n, static_cast<char>('a' + step % 26));
      std::memcpy(buffer.tail(), bytes.data(), n);
      buffer.Commit(n);
      if (buffer.in(slab)) slab_used = buffer.end_offset();
      model += bytes;
      ASSERT_EQ(buffer.data(), model);

      if (random() % 3 == 0) taken.push_back({buffer.Take(), buffer.data(), model});
      const size_t used = random() % 2 == 0 ? model.size() : random() % (model.size() + 1);
      buffer.Consume(used);
      model.erase(0, used);
      buffer.Park(slab);
      ASSERT_EQ(buffer.data(), model);
      if (model.empty()) {
        ASSERT_EQ(buffer.capacity(), 0u);
      }
      for (const Taken& t : taken) ASSERT_EQ(t.view, t.copy);
      if (taken.size() > 20) taken.erase(taken.begin(), taken.begin() + 10);
      if (model.size() > 100'000) {
        buffer.Clear();
        model.clear();
      }
    }
  }
}

TEST(InputBuffer, ALargeBlockGrowsWithItsBytes) {
  InputBuffer buffer;
  std::string sent;
  for (size_t n = 100'000; sent.size() < 40'000'000; n *= 2) {
    size_t room = 0;
    buffer.Reserve(n, &room);
    ASSERT_GE(room, n);
    const std::string bytes(n, static_cast<char>('a' + sent.size() % 26));
    std::memcpy(buffer.tail(), bytes.data(), n);
    buffer.Commit(n);
    sent += bytes;
    if (n == 800'000) {
      buffer.Consume(1000);
      sent.erase(0, 1000);
    }
  }
  const InputBlock taken = buffer.Take();
  const std::string_view view = buffer.data();
  size_t room = 0;
  buffer.Reserve(50'000'000, &room);
  EXPECT_EQ(buffer.data(), sent);
  EXPECT_EQ(view, sent) << "others look at the old block";
}

// Requests of all lengths are read ahead, and then consumed as a parser would.
TEST(InputBuffer, PullReturnsReadAheadBytes) {
  for (unsigned seed = 1; seed <= 20; ++seed) {
    SCOPED_TRACE("seed " + std::to_string(seed));
    std::mt19937 random(seed);
    const InputBlock slab = InputBlock::Allocate(32 << 10);
    InputBuffer buffer;
    std::vector<std::string> requests;
    std::string sent;
    for (int i = 0; i < 2000; ++i) {
      const size_t size = random() % (random() % 100 == 0 ? 3'000'000 : 200);
      requests.emplace_back(size, static_cast<char>('a' + i % 26));
      sent += requests.back();
    }
    for (size_t at = 0; at < sent.size();) {
      buffer.ReserveAhead();
      const size_t n = std::min({buffer.room(), sent.size() - at, size_t{1} + random() % 100'000});
      std::memcpy(buffer.tail(), sent.data() + at, n);
      buffer.Commit(n);
      at += n;
    }
    ASSERT_EQ(buffer.size(), sent.size());
    for (const std::string& request : requests) {
      while (buffer.data().size() < request.size()) {
        ASSERT_TRUE(buffer.Pull(random() % 2 == 0 ? request.size() : 0));
      }
      const InputBlock taken = buffer.Take();
      ASSERT_TRUE(buffer.data().starts_with(request));
      buffer.Consume(request.size());
    }
    buffer.Park(slab);
    EXPECT_EQ(buffer.size(), 0u);
    EXPECT_FALSE(buffer.Pull(0));
    EXPECT_EQ(buffer.capacity(), 0u);
  }
}

TEST(OutputQueue, SendsInOrderWithPartialWrites) {
  for (unsigned seed = 1; seed <= 20; ++seed) {
    SCOPED_TRACE("seed " + std::to_string(seed));
    std::mt19937 random(seed);
    auto [client, fd] = MakePair();
    const int small = 4096;
    setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &small, sizeof small);
    OutputArena arena;
    OutputQueue queue;
    std::string expected, got;
    for (int step = 0; step < 500; ++step) {
      for (unsigned i = random() % 20; i > 0; --i) {
        const size_t n = random() % (random() % 20 == 0 ? 20'000 : 80);
        const std::string bytes(n, static_cast<char>('a' + expected.size() % 26));
        expected += bytes;
        if (random() % 2 == 0) {
          queue.Append(std::string_view(bytes), arena);
        } else if (random() % 2 == 0) {
          const auto owner = std::make_shared<const std::string>(bytes);
          queue.AppendShared(owner, *owner, arena);
        } else {
          queue.Append(std::string(bytes), arena);
        }
        // Another connection's reply between them.
        if (random() % 5 == 0) std::memset(arena.Allocate(30), '#', 30);
      }
      const size_t before = queue.size();
      const auto result = queue.Flush(fd);
      ASSERT_NE(result, OutputQueue::FlushResult::kError);
      ASSERT_EQ(result == OutputQueue::FlushResult::kAll, queue.size() == 0);
      ASSERT_LE(queue.size(), before);
      // The iteration is over: nothing may still point into the arena.
      std::memset(arena.Allocate(1), '#', 1);
      arena.Reset();
      std::memset(arena.Allocate(100 << 10), '#', 100 << 10);
      arena.Reset();
      std::string piece(random() % 30'000, '\0');
      const ssize_t n = ::recv(client.fd(), piece.data(), piece.size(), MSG_DONTWAIT);
      if (n > 0) got.append(piece, 0, static_cast<size_t>(n));
    }
    while (got.size() < expected.size()) {
      ASSERT_NE(queue.Flush(fd), OutputQueue::FlushResult::kError);
      const std::string more = client.Receive(std::min<size_t>(1, expected.size() - got.size()));
      ASSERT_FALSE(more.empty());
      got += more;
      std::string piece(1 << 20, '\0');
      const ssize_t n = ::recv(client.fd(), piece.data(), piece.size(), MSG_DONTWAIT);
      if (n > 0) got.append(piece, 0, static_cast<size_t>(n));
    }
    EXPECT_TRUE(got == expected);
    EXPECT_EQ(queue.size(), 0u);
    ::close(fd);
  }
}

TEST(OutputQueue, DisconnectedPeerIsAnError) {
  auto [client, fd] = MakePair();
  client.Close();
  OutputArena arena;
  OutputQueue queue;
  queue.Append(std::string_view("to nobody"), arena);
  EXPECT_EQ(queue.Flush(fd), OutputQueue::FlushResult::kError);
  ::close(fd);
}

}  // namespace
}  // namespace kiwi::net
