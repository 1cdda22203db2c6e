//go:build !purego

#include "textflag.h"

// func subWord(w uint32) uint32
TEXT ·subWord(SB), NOSPLIT, $0-12
	MOVL            w+0(FP), AX
	MOVQ            AX, X0
	PSHUFD          $0, X0, X0
	AESKEYGENASSIST $0, X0, X0
	MOVQ            X0, AX
	MOVL            AX, ret+8(FP)
	RET

// func invMixColumns(key *[4]uint32)
TEXT ·invMixColumns(SB), NOSPLIT, $0-8
	MOVQ   key+0(FP), AX
	MOVOU  (AX), X0
	AESIMC X0, X0
	MOVOU  X0, (AX)
	RET

// ROUND applies op with the round key at CX to the blocks in X0 to X6.
#define ROUND(op) \
	MOVOU (AX)(CX*1), X7; \
	op    X7, X0;         \
	op    X7, X1;         \
	op    X7, X2;         \
	op    X7, X3;         \
	op    X7, X4;         \
	op    X7, X5;         \
	op    X7, X6;         \
	ADDQ  $16, CX

// CHAIN stores a block. X8 has the previous ciphertext before, and this block's afterwards.
#define CHAIN(block, offset) \
	PXOR  X8, block;      \
	MOVOU offset(SI), X8; \
	MOVOU block, offset(SI)

// func decrypt(keys *roundKeys, iv *[16]byte, data *byte, strides int)
TEXT ·decrypt(SB), NOSPLIT, $0-32
	MOVQ  keys+0(FP), AX
	MOVQ  iv+8(FP), BX
	MOVQ  data+16(FP), SI
	MOVQ  strides+24(FP), DX
	MOVOU (BX), X8

stride:
	MOVOU 0(SI), X0
	MOVOU 16(SI), X1
	MOVOU 32(SI), X2
	MOVOU 48(SI), X3
	MOVOU 64(SI), X4
	MOVOU 80(SI), X5
	MOVOU 96(SI), X6
	XORQ  CX, CX
	ROUND(PXOR)

round:
	ROUND(AESDEC)
	CMPQ CX, $(14*16)
	JB   round
	ROUND(AESDECLAST)
	CHAIN(X0, 0)
	CHAIN(X1, 16)
	CHAIN(X2, 32)
	CHAIN(X3, 48)
	CHAIN(X4, 64)
	CHAIN(X5, 80)
	CHAIN(X6, 96)
	ADDQ $112, SI
	DECQ DX
	JNZ  stride
	RET
