# Tests and deploys each commit on main. It is skipped until the repository has the variable AFDG_ENDPOINT.
# It needs the secrets AFDG_SIGNING_KEY (the file of `afdg app key`) and AFDG_TOKEN, and AFDG's package for Linux in vendor.
name: deploy
on:
  push:
    branches: [main]
# A deployment replaces one that is still in progress, so they take turns.
concurrency: deploy
permissions:
  contents: read
jobs:
  deploy:
    if: vars.AFDG_ENDPOINT != ''
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: npm ci
      - run: npm test
      - name: Deploy
        env:
          AFDG_ENDPOINT: ${{ vars.AFDG_ENDPOINT }}
          AFDG_TOKEN: ${{ secrets.AFDG_TOKEN }}
          SIGNING_KEY: ${{ secrets.AFDG_SIGNING_KEY }}
        run: |
          printenv SIGNING_KEY > "$RUNNER_TEMP/signing.key"
          env --unset=SIGNING_KEY npx --no afdg deploy --key "$RUNNER_TEMP/signing.key" --reason "commit $GITHUB_SHA"
