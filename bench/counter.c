// A Valgrind tool that only counts instructions. counter.py builds it, and reads the count from the running process.

#include "pub_tool_basics.h"
#include "pub_tool_tooliface.h"

ULong instruction_count;  // Valgrind runs one thread at a time, so this needs no lock

static void add_to_count(IRSB *block, ULong instructions) {
    IRExpr *address = mkIRExpr_HWord((HWord)&instruction_count);
    IRTemp before = newIRTemp(block->tyenv, Ity_I64), after = newIRTemp(block->tyenv, Ity_I64);
    IRExpr *sum = IRExpr_Binop(Iop_Add64, IRExpr_RdTmp(before), IRExpr_Const(IRConst_U64(instructions)));
    addStmtToIRSB(block, IRStmt_WrTmp(before, IRExpr_Load(Iend_LE, Ity_I64, address)));
    addStmtToIRSB(block, IRStmt_WrTmp(after, sum));
    addStmtToIRSB(block, IRStmt_Store(Iend_LE, address, IRExpr_RdTmp(after)));
}

// Copies a block of the program, and updates the count before each of its exits.
static IRSB *instrument(VgCallbackClosure *, IRSB *original, const VexGuestLayout *, const VexGuestExtents *,
                        const VexArchInfo *, IRType, IRType) {
    IRSB *block = deepCopyIRSBExceptStmts(original);
    ULong pending = 0;
    for (Int i = 0; i < original->stmts_used; i++) {
        IRStmt *statement = original->stmts[i];
        pending += statement->tag == Ist_IMark;
        if (statement->tag == Ist_Exit && pending) {
            add_to_count(block, pending);
            pending = 0;
        }
        addStmtToIRSB(block, statement);
    }
    if (pending) add_to_count(block, pending);
    return block;
}

static void start() {}

static void finish(Int) {}

static void declare() {
    VG_(details_name)("counter");
    VG_(details_description)("an instruction counter");
    VG_(details_copyright_author)("Part of Quorate's benchmarks");
    VG_(details_bug_reports_to)("the Quorate project");
    VG_(basic_tool_funcs)(start, instrument, finish);
}

VG_DETERMINE_INTERFACE_VERSION(declare)
