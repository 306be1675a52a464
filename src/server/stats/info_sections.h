// The sections of INFO, each made of stats (info.cc chooses which are shown).
#pragma once

#include "commands/core/info_stats.h"
#include "commands/core/info_writer.h"

namespace kiwi::commands {

void WriteServerSection(const InfoStats& stats, InfoWriter& out);
void WriteTlsSection(const InfoStats& stats, InfoWriter& out);
void WriteClientsSection(const InfoStats& stats, InfoWriter& out);
void WriteMemorySection(const InfoStats& stats, InfoWriter& out);
void WritePersistenceSection(const InfoStats& stats, InfoWriter& out);
void WriteStatsSection(const InfoStats& stats, InfoWriter& out);
void WriteReplicationSection(const InfoStats& stats, InfoWriter& out);
void WriteCpuSection(const InfoStats& stats, InfoWriter& out);
void WriteModulesSection(const InfoStats& stats, InfoWriter& out);
void WriteCommandstatsSection(const InfoStats& stats, InfoWriter& out);
void WriteErrorstatsSection(const InfoStats& stats, InfoWriter& out);
void WriteLatencystatsSection(const InfoStats& stats, InfoWriter& out);
void WriteClusterSection(const InfoStats& stats, InfoWriter& out);
void WriteKeyspaceSection(const InfoStats& stats, InfoWriter& out);
void WriteRuntimeSection(const InfoStats& stats, InfoWriter& out);
void WriteRaftSection(const InfoStats& stats, InfoWriter& out);
void WriteHistorySection(const InfoStats& stats, InfoWriter& out);

// a / b, and 0 where that makes no sense.
double Ratio(uint64_t a, uint64_t b);

}  // namespace kiwi::commands
